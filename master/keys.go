package master

import (
	"cmp"
	"context"
	"crypto/hmac"
	"crypto/sha256"
	"fmt"
	"slices"
	"time"

	"dfs/internal/auth"
	"dfs/internal/claim"
	"dfs/internal/dfs"
	"dfs/internal/dfserr"
	"dfs/master/fsm"
	"dfs/master/pki"
	dfsv1 "dfs/proto/dfs/v1"
)

// Enforcement of keys (docs/adr/0054-gateway.md). A gateway verifies the secret once, and then
// names the key in each request. The master applies the limits in the key's record to that request.

// key is a valid key, token or code.
type key struct {
	id string
	*dfsv1.KeyRecord
	may auth.Users
}

// named returns the id that users know: for a token, that of the key that it stands for.
func (k key) named() string { return cmp.Or(k.GetOf(), k.id) }

// uids returns the users for which a key may act.
func (k key) uids() auth.Range {
	if k.GetProxy() {
		return auth.Range{First: k.may.First, Last: k.may.Last}
	}
	return auth.Range{First: k.GetUid(), Last: k.GetUid()}
}

func (k key) info(nowNs int64) *dfsv1.KeyInfo {
	return &dfsv1.KeyInfo{
		Id: k.id, Kind: k.GetKind(), Uid: k.GetUid(), Gid: k.GetGid(), Path: []byte(k.may.Path), ReadOnly: k.may.ReadOnly, Name: k.GetName(),
		MadeNs: k.GetMadeNs(), EndsNs: k.GetEndsNs(), LeftMs: (k.GetEndsNs() - nowNs) / 1e6,
		Maker: k.GetMaker(), Of: k.GetOf(), Users: k.GetUsers(), Proxy: k.GetProxy(),
	}
}

// liveKey returns the key with an id, or the reason why it is not valid.
func (l *leader) liveKey(v *fsm.View, id string) (k key, why string, err error) {
	record, err := v.Key(id)
	if err == nil {
		why, err = v.KeyEnded(record, l.clock.now().UnixNano())
	}
	if why == "" && record.GetMaker() == "" && l.authority != nil && !l.cfg.Insecure {
		why = "it was made without a certificate, and the cluster takes one now"
	}
	if err != nil || why != "" {
		return key{}, why, err
	}
	may, err := auth.ParseUsers(record.GetUsers())
	return key{id, record, may}, "", err
}

// verifyKey returns the key whose secret a gateway presents, or a refusal for the gateway's user.
// The refusal does not reveal whether a key exists unless the secret is right.
func (l *leader) verifyKey(ctx context.Context, v *fsm.View, id, secret string) (k key, refusal string, err error) {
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
	return k, gatewayRefusal(pki.PeerUsers(ctx), k), nil
}

// isGateway returns an error unless the caller may check keys.
func isGateway(ctx context.Context) error {
	if v := pki.PeerOf(ctx); v != nil && !v.Plain && !v.Users.Gateway {
		return dfserr.Errorf(dfserr.ErrNoAccess,
			"%s %s is no gateway: that takes a login with a token from 'dfs admin token client NAME --gateway'", v.Identity.Role, v.Identity.ID)
	}
	return nil
}

// gatewayRefusal returns why a gateway cannot use a key, or "" if it can.
func gatewayRefusal(gateway auth.Users, k key) string {
	uids := k.uids()
	if nearest := min(max(gateway.First, uids.First), uids.Last); !gateway.Has(nearest) {
		return fmt.Sprintf("this gateway may not ask for user %d: see 'dfs admin members'", nearest)
	}
	if _, ok := dfs.Narrower(gateway.Path, k.may.Path); !ok {
		return fmt.Sprintf("this gateway stays below %q, and the key is for %q", gateway.Path, k.may.Path)
	}
	return ""
}

// applyKeyLimits maps a request that names a key to the key's user, and enforces the key's limits.
// For a proxy key, the request names the user. The gateway's own limits apply in addition.
func (l *leader) applyKeyLimits(ctx context.Context, req any) (err error) {
	claim.Callers(req, func(c *dfsv1.Caller) {
		if c.GetKey() != "" && err == nil {
			err = l.applyKeyLimit(ctx, req, c)
		}
	})
	return err
}

func (l *leader) applyKeyLimit(ctx context.Context, req any, c *dfsv1.Caller) error {
	if err := cmp.Or(isGateway(ctx), l.knowsKeys()); err != nil {
		return err
	}
	if _, behind := req.(*dfsv1.ChangeNamesRequest); behind {
		return dfserr.Errorf(dfserr.ErrUnsupported, "no names are changed behind by a key")
	}
	v, err := l.view()
	if err != nil {
		return err
	}
	defer v.Close()
	k, why, err := l.liveKey(v, c.GetKey())
	if why != "" && closes(req) {
		return err
	}
	if err == nil && why == "" {
		why = gatewayRefusal(pki.PeerUsers(ctx), k)
	}
	if err != nil || why != "" {
		return cmp.Or(err, dfserr.Errorf(dfserr.ErrNoAccess, "key %.40s does not count: %s", c.GetKey(), why))
	}
	if !k.GetProxy() {
		c.Uid = k.GetUid()
	} else if !k.may.Has(c.GetUid()) || !pki.PeerUsers(ctx).Has(c.GetUid()) {
		return dfserr.Errorf(dfserr.ErrNoAccess, "key %s does not ask for user %d at this gateway", k.named(), c.GetUid())
	}
	c.Key, c.Capabilities = k.named(), nil
	c.Gid, c.Groups = k.may.Among(c.GetGid(), c.GetGroups())
	if err := l.narrow(c, k.may.Path); err != nil || !k.may.ReadOnly {
		return err
	}
	return refuseChange("key "+k.named(), req)
}

// closes reports whether a request is part of closing a file, which a gateway must be able to do
// even after the key has expired.
func closes(req any) bool {
	switch r := req.(type) {
	case *dfsv1.CommitLengthRequest:
		return r.GetRename() == nil
	case *dfsv1.LockRequest:
		return r.GetUnlock()
	}
	return false
}

// keysLoop deletes expired keys, which would otherwise stay until their user creates another key.
func (l *leader) keysLoop(ctx context.Context) {
	tick := time.NewTicker(time.Hour)
	defer tick.Stop()
	for {
		select {
		case <-tick.C:
		case <-ctx.Done():
			return
		}
		if err := l.forgetEndedKeys(ctx); err != nil && ctx.Err() == nil {
			l.log.Debug("keys that have ended stay for another hour", "error", err)
		}
	}
}

func (l *leader) forgetEndedKeys(ctx context.Context) error {
	v, err := l.view()
	if err != nil {
		return err
	}
	_, ended, err := v.Keys(nil, l.clock.now().UnixNano())
	v.Close()
	for ids := range slices.Chunk(ended, 1000) {
		if err == nil {
			_, err = l.propose(ctx, &dfsv1.Command{Op: &dfsv1.Command_RemoveKey{RemoveKey: &dfsv1.RemoveKeyCommand{Ids: ids}}})
		}
	}
	return err
}

// knowsKeys returns ErrUnsupported unless all masters support keys.
func (l *leader) knowsKeys() error {
	if l.level < fsm.LevelGateway {
		return dfserr.Errorf(dfserr.ErrUnsupported, "not all masters know keys: upgrade them")
	}
	return nil
}
