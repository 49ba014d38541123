package keys

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"dfs/internal/auth"
	"dfs/internal/dfs"
	"dfs/internal/dfserr"
	"dfs/master/fsm"
	"dfs/master/internal/access/pki"
	"dfs/master/internal/term"
	dfsv1 "dfs/proto/dfs/v1"
)

// Service manages keys during one term. It is safe for concurrent use.
type Service struct {
	*term.Term
	authority *pki.Authority         // nil if connections are unencrypted
	seed      func() ([]byte, error) // stands in for the authority's key if there is none
	insecure  bool
	gateways  gateways
}

// New returns the service for a term. insecure means that the master also accepts unencrypted
// connections.
func New(t *term.Term, authority *pki.Authority, seed func() ([]byte, error), insecure bool) *Service {
	return &Service{Term: t, authority: authority, seed: seed, insecure: insecure}
}

// Key is a valid key, token or code.
type Key struct {
	id string
	*dfsv1.KeyRecord
	Limits auth.Users
}

// DisplayID returns the id that users know: for a token, that of the key that it stands for.
func (k Key) DisplayID() string { return cmp.Or(k.GetOf(), k.id) }

// uids returns the users for which a key may act.
func (k Key) uids() auth.Range {
	if k.GetProxy() {
		return auth.Range{First: k.Limits.First, Last: k.Limits.Last}
	}
	return auth.Range{First: k.GetUid(), Last: k.GetUid()}
}

func (k Key) info(nowNs int64) *dfsv1.KeyInfo {
	return &dfsv1.KeyInfo{
		Id: k.id, Kind: k.GetKind(), Uid: k.GetUid(), Gid: k.GetGid(), Path: []byte(k.Limits.Path), ReadOnly: k.Limits.ReadOnly, Name: k.GetName(),
		MadeNs: k.GetMadeNs(), EndsNs: k.GetEndsNs(), LeftMs: (k.GetEndsNs() - nowNs) / 1e6,
		Maker: k.GetMaker(), Of: k.GetOf(), Users: k.Limits.String(), Proxy: k.GetProxy(), Parent: k.parent(),
	}
}

// Lookup returns the key with an id, or the reason why it is not valid.
func (s *Service) Lookup(v *fsm.View, id string) (k Key, why string, err error) {
	if err := s.Clocks.CheckVoted(); err != nil {
		return Key{}, "", err
	}
	record, err := v.Key(id)
	if err == nil {
		why, err = v.KeyEnded(record, s.Now().UnixNano())
	}
	if why == "" && record.GetMaker() == "" && s.authority != nil && !s.insecure {
		why = "it was created without a certificate, and the cluster has since started to require one"
	}
	if err != nil || why != "" {
		return Key{}, why, err
	}
	may, err := auth.ParseUsers(record.GetUsers())
	if err != nil {
		return Key{}, "", err
	}
	return withLaterLimits(v, Key{id, record, may})
}

// withLaterLimits narrows a key to every limit that its machine has had since it created the key.
// Only the present one would let a later login revive a key that no list has shown meanwhile.
func withLaterLimits(v *fsm.View, k Key) (_ Key, why string, err error) {
	role, name, ok := strings.Cut(k.GetMaker(), "/")
	if !ok {
		return k, "", nil
	}
	maker, err := v.Member(role, name)
	if err != nil {
		return Key{}, "", err
	}
	later, _ := fsm.UsersSince(maker, k.GetMakerAdmission())
	for _, text := range later {
		machine, err := auth.ParseUsers(text)
		if err != nil {
			return Key{}, "", err
		}
		if k.Limits, ok = k.Limits.Intersect(machine); !ok || !machine.Has(k.GetUid()) || k.GetProxy() && machine.Limited() {
			return Key{}, "it was created on " + role + " " + name + ", which has logged in again with limits that exclude it", nil
		}
	}
	return k, "", nil
}

// verifyKey returns the key whose secret a gateway presents, or a refusal for the gateway's user.
// The refusal does not reveal whether a key exists unless the secret is right.
func (s *Service) verifyKey(ctx context.Context, v *fsm.View, id, secret string) (k Key, refusal string, err error) {
	if err := CheckGateway(ctx); err != nil {
		return Key{}, "", err
	}
	record, err := v.Key(id)
	if err != nil || !isSecretOf(record, secret) {
		return Key{}, "the key or its secret is wrong, or the key was removed", err
	}
	return s.usableKey(ctx, v, id)
}

// usableKey returns an authenticated key, or why the calling gateway cannot use it.
func (s *Service) usableKey(ctx context.Context, v *fsm.View, id string) (k Key, refusal string, err error) {
	k, why, err := s.Lookup(v, id)
	if err != nil || why != "" {
		return Key{}, "the key is not valid: " + why, err
	}
	return k, GatewayRefusal(pki.PeerUsers(ctx), k), nil
}

// CheckGateway returns an error unless the caller may check keys.
func CheckGateway(ctx context.Context) error {
	switch v := pki.PeerOf(ctx); {
	case v.IsLocal():
		return dfserr.Errorf(dfserr.ErrNoAccess, "the gateway of a cluster without TLS must run as root or as the user of its servers")
	case v.HasCertificate() && !v.Users.Gateway:
		return dfserr.Errorf(dfserr.ErrNoAccess,
			"%s %s is not a gateway: log in with a token from 'dfs admin token client NAME --gateway'", v.Identity.Role, v.Identity.ID)
	}
	return nil
}

// GatewayRefusal returns why a gateway cannot use a key, or "" if it can.
func GatewayRefusal(gateway auth.Users, k Key) string {
	uids := k.uids()
	if nearest := min(max(gateway.First, uids.First), uids.Last); !gateway.Has(nearest) {
		return fmt.Sprintf("this gateway is not allowed to act for user %d: see 'dfs admin members'", nearest)
	}
	if _, ok := dfs.Narrower(gateway.Path, k.Limits.Path); !ok {
		return fmt.Sprintf("this gateway is limited to %q, but the key is for %q", gateway.Path, k.Limits.Path)
	}
	return ""
}

// Run deletes expired keys, which would otherwise stay until their user creates another key.
func (s *Service) Run(ctx context.Context) {
	tick := time.NewTicker(time.Hour)
	defer tick.Stop()
	for {
		select {
		case <-tick.C:
		case <-ctx.Done():
			return
		}
		if err := s.forgetEndedKeys(ctx); err != nil && ctx.Err() == nil {
			s.Log.Debug("cannot remove expired keys; retrying in an hour", "error", err)
		}
	}
}

func (s *Service) forgetEndedKeys(ctx context.Context) error {
	v, err := s.View()
	if err != nil {
		return err
	}
	now, keep := s.Clocks.JudgeKeys()
	if keep {
		now = time.Unix(0, 0) // only the keys go that have ended for another reason
	}
	_, ended, err := v.Keys(nil, now.UnixNano())
	v.Close()
	for ids := range slices.Chunk(ended, 1000) {
		if err == nil {
			_, err = s.Propose(ctx, &dfsv1.Command{Op: &dfsv1.Command_RemoveKey{RemoveKey: &dfsv1.RemoveKeyCommand{Ids: ids}}})
		}
	}
	return err
}
