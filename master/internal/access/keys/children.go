package keys

import (
	"context"

	"google.golang.org/protobuf/proto"

	"dfs/internal/dfs"
	"dfs/internal/dfserr"
	"dfs/master/fsm"
	dfsv1 "dfs/proto/dfs/v1"
)

// maxAncestors bounds a chain of child keys, because each use of a key looks up all its ancestors.
const maxAncestors = 8

// wantsChild reports whether a request creates a key from another key's secret.
func wantsChild(r *dfsv1.MakeKeyRequest) bool {
	return r.GetKind() == dfsv1.KeyKind_KEY_KIND_KEY && r.GetOf() != ""
}

// newChild returns the record of a child key, with its parent's expiry. The child keeps the
// parent's machine, so that it shares that machine's later limits and its end.
func (s *Service) newChild(ctx context.Context, v *fsm.View, r *dfsv1.MakeKeyRequest) (*dfsv1.KeyRecord, error) {
	parent, refusal, err := s.verifyKey(ctx, v, r.GetOf(), r.GetSecret())
	switch {
	case err != nil:
		return nil, err
	case refusal != "":
		return nil, dfserr.Errorf(dfserr.ErrNoAccess, "%s", refusal)
	case parent.GetKind() != dfsv1.KeyKind_KEY_KIND_KEY:
		return nil, dfserr.Errorf(dfserr.ErrNoAccess, "a token or a sign-in cannot create a key: use a key and its secret")
	case parent.GetProxy() || r.GetFirstUid() != 0:
		return nil, dfserr.Errorf(dfserr.ErrNoAccess, "a proxy key can be neither a parent nor a child")
	case len(parent.GetAncestors()) >= maxAncestors:
		return nil, dfserr.Errorf(dfserr.ErrInvalid, "the key already has %d ancestors, which is the limit: use one of them", maxAncestors)
	}
	path, err := dfs.CleanLimit(string(r.GetPath()))
	if err != nil {
		return nil, err
	}
	may, ok := parent.Limits, false
	if may.Path, ok = dfs.Narrower(parent.Limits.Path, path); !ok {
		return nil, dfserr.Errorf(dfserr.ErrPermission, "the key is limited to %q, and so are its children", parent.Limits.Path)
	}
	may.ReadOnly = may.ReadOnly || r.GetReadOnly()
	child := proto.CloneOf(parent.KeyRecord)
	child.Users, child.Ancestors = may.String(), append(child.Ancestors, parent.id)
	return child, s.CheckSpace()
}

// parent returns the id of a child key's parent, and "" for other keys and for tokens.
func (k Key) parent() string {
	if all := k.GetAncestors(); len(all) > 0 && k.GetOf() == "" {
		return all[len(all)-1]
	}
	return ""
}
