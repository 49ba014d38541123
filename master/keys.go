package master

import (
	"cmp"
	"context"
	"crypto/hmac"
	"crypto/sha256"
	"fmt"
	"slices"

	"dfs/internal/auth"
	"dfs/internal/claim"
	"dfs/internal/dfs"
	"dfs/internal/dfserr"
	"dfs/master/fsm"
	dfsv1 "dfs/proto/dfs/v1"
)

// What keys allow (docs/adr/0054-gateway.md). A gateway checks the secret once, and then names the
// key in each request: the master holds that request to the key's record.

// key is a key, token or code that counts.
type key struct {
	id string
	*dfsv1.KeyRecord
	may auth.Users
}

// named returns the id by which people know a key: for a token, that of the key that it stands for.
func (k key) named() string { return cmp.Or(k.GetOf(), k.id) }

func (k key) info(nowNs int64) *dfsv1.KeyInfo {
	return &dfsv1.KeyInfo{
		Id: k.id, Kind: k.GetKind(), Uid: k.GetUid(), Gid: k.GetGid(), Path: []byte(k.may.Path), ReadOnly: k.may.ReadOnly, Name: k.GetName(),
		MadeNs: k.GetMadeNs(), EndsNs: k.GetEndsNs(), LeftMs: (k.GetEndsNs() - nowNs) / 1e6, Maker: k.GetMaker(), Of: k.GetOf(),
	}
}

// liveKey returns the key with an id, or why it does not count.
func (l *leader) liveKey(v *fsm.View, id string) (k key, why string, err error) {
	record, err := v.Key(id)
	if err == nil {
		why, err = v.KeyEnded(record, l.clock.now().UnixNano())
	}
	if err != nil || why != "" {
		return key{}, why, err
	}
	may, err := auth.ParseUsers(record.GetUsers())
	return key{id, record, may}, "", err
}

// shownKey returns the key whose secret a gateway shows, or a sentence for the one who has shown
// it. Without the secret nobody learns whether a key exists.
func (l *leader) shownKey(ctx context.Context, v *fsm.View, id, secret string) (k key, refusal string, err error) {
	if err := isGateway(ctx); err != nil {
		return key{}, "", err
	}
	record, err := v.Key(id)
	if hash := sha256.Sum256([]byte(secret)); err != nil || !hmac.Equal(hash[:], record.GetSecretHash()) {
		return key{}, "the key or its secret is wrong, or it was removed", err
	}
	k, why, err := l.liveKey(v, id)
	if err != nil || why != "" {
		return key{}, "the key does not count: " + why, err
	}
	return k, beyondGateway(visitor(ctx), k), nil
}

// isGateway returns an error unless the caller may check keys.
func isGateway(ctx context.Context) error {
	if v := visitor(ctx); v != nil && !v.Plain && !v.Users.Gateway {
		return dfserr.Errorf(dfserr.ErrNoAccess, "%s %s is no gateway: that takes a login with a token from 'dfs admin token client NAME --gateway'", v.Identity.Role, v.Identity.ID)
	}
	return nil
}

// beyondGateway says why a gateway cannot ask by a key; "": it can.
func beyondGateway(v *auth.Visitor, k key) string {
	if v == nil {
		return ""
	}
	if !v.Users.Has(k.GetUid()) {
		return fmt.Sprintf("this gateway may not ask for user %d: see 'dfs admin members'", k.GetUid())
	}
	if _, ok := dfs.Narrower(v.Users.Path, k.may.Path); !ok {
		return fmt.Sprintf("this gateway stays below %q, and the key is for %q", v.Users.Path, k.may.Path)
	}
	return ""
}

// holdToKeys has a request that names a key count as the key's user, and stay within its limits.
// The limits of the gateway itself come on top.
func (l *leader) holdToKeys(ctx context.Context, req any) (err error) {
	claim.Callers(req, func(c *dfsv1.Caller) {
		if c.GetKey() != "" && err == nil {
			err = l.holdToKey(ctx, req, c)
		}
	})
	return err
}

func (l *leader) holdToKey(ctx context.Context, req any, c *dfsv1.Caller) error {
	if err := cmp.Or(isGateway(ctx), l.knowsKeys()); err != nil {
		return err
	}
	v, err := l.view()
	if err != nil {
		return err
	}
	defer v.Close()
	k, why, err := l.liveKey(v, c.GetKey())
	if open, _ := openedFor(req); why != "" && open != 0 && !renames(req) {
		c.Key = ""
		return err // the gateway ends the transfer, and must be able to close its file
	}
	if err == nil && why == "" {
		why = beyondGateway(visitor(ctx), k)
	}
	if err != nil || why != "" {
		return cmp.Or(err, dfserr.Errorf(dfserr.ErrNoAccess, "key %.40s does not count: %s", c.GetKey(), why))
	}
	c.Key, c.Uid, c.Capabilities, c.Within = k.named(), k.GetUid(), nil, []byte(k.may.Path)
	if !k.may.HasGroup(c.GetGid()) {
		c.Gid = auth.Nobody
	}
	c.Groups = slices.DeleteFunc(c.GetGroups(), func(g uint32) bool { return !k.may.HasGroup(g) })
	if k.may.ReadOnly {
		return refuseChange("key "+k.named(), req)
	}
	return nil
}

// knowsKeys returns ErrUnsupported unless all masters do.
func (l *leader) knowsKeys() error {
	if l.level < fsm.LevelGateway {
		return dfserr.Errorf(dfserr.ErrUnsupported, "not all masters know keys: upgrade them")
	}
	return nil
}
