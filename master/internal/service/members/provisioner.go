package members

import (
	"context"
	"slices"
	"strings"

	"dfs/internal/auth"
	"dfs/internal/dfs"
	"dfs/internal/dfserr"
	"dfs/master/fsm"
	dfsv1 "dfs/proto/dfs/v1"
)

// checkProvisionerName returns ErrInvalid if a new provisioner could give a machine the same name
// as another one. A provisioner counts while it has a login, a usable token, or machines.
func (s *Service) checkProvisionerName(ctx context.Context, name string) error {
	v, err := s.Read(ctx, 0)
	if err != nil {
		return err
	}
	defer v.Close()
	var known []string
	if err := v.Members(func(_, member string, m *dfsv1.MemberRecord) bool { // an expulsion clears these fields
		if m.GetProvisioner() {
			known = append(known, member)
		} else if m.GetAdmittedBy() == dfs.MemberName(string(auth.Client), m.GetNamePrefix()) {
			known = append(known, m.GetNamePrefix())
		}
		return true
	}); err != nil {
		return err
	}
	if err := v.Tokens(func(_ []byte, t *dfsv1.TokenRecord) bool {
		if t.GetProvisioner() && len(t.GetJoined()) == 0 && !fsm.TokenEnded(t, s.Now().UnixNano()) {
			known = append(known, t.GetName())
		}
		return true
	}); err != nil {
		return err
	}
	return checkOverlap(name, known)
}

// checkOverlap accepts a known name in any case, because an earlier release may have admitted two
// that overlap, and both need new tokens.
func checkOverlap(name string, known []string) error {
	i := slices.IndexFunc(known, func(other string) bool {
		return strings.HasPrefix(name, other+"-") || strings.HasPrefix(other, name+"-")
	})
	if i < 0 || slices.Contains(known, name) {
		return nil
	}
	return dfserr.Errorf(dfserr.ErrInvalid,
		"the machines of the provisioners %s and %s could get the same names: choose another name, so that neither begins with the other and \"-\"", name, known[i])
}
