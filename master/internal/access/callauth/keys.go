package callauth

import (
	"cmp"
	"context"

	"dfs/internal/claim"
	"dfs/internal/dfserr"
	"dfs/internal/method"
	"dfs/master/internal/access/keys"
	"dfs/master/internal/access/pki"
	dfsv1 "dfs/proto/dfs/v1"
)

// applyKeyLimits maps a request that names a key to the key's user, and enforces the key's limits.
// For a proxy key, the request names the user. The gateway's own limits apply in addition.
func (az *Authorizer) applyKeyLimits(ctx context.Context, req any) (err error) {
	claim.Callers(req, func(c *dfsv1.Caller) {
		if c.GetKey() != "" && err == nil {
			err = az.applyKeyLimit(ctx, req, c)
		}
	})
	return err
}

func (az *Authorizer) applyKeyLimit(ctx context.Context, req any, c *dfsv1.Caller) error {
	if err := keys.CheckGateway(ctx); err != nil {
		return err
	}
	if _, behind := req.(*dfsv1.ChangeNamesRequest); behind {
		return dfserr.Errorf(dfserr.ErrUnsupported, "write-back directory operations are not available with a key")
	}
	v, err := az.View()
	if err != nil {
		return err
	}
	defer v.Close()
	k, why, err := az.keys.Lookup(v, c.GetKey())
	if why != "" && method.Closes(req) {
		return err
	}
	if err == nil && why == "" {
		why = keys.GatewayRefusal(pki.PeerUsers(ctx), k)
	}
	if err != nil || why != "" {
		return cmp.Or(err, dfserr.Errorf(dfserr.ErrNoAccess, "key %.40s is not valid: %s", c.GetKey(), why))
	}
	if !k.GetProxy() {
		c.Uid = k.GetUid()
	} else if !k.Limits.Has(c.GetUid()) || !pki.PeerUsers(ctx).Has(c.GetUid()) {
		return dfserr.Errorf(dfserr.ErrNoAccess, "key %s is not allowed to act for user %d at this gateway", k.DisplayID(), c.GetUid())
	}
	c.Key, c.Capabilities = k.DisplayID(), nil
	c.Gid, c.Groups = k.Limits.Among(c.GetGid(), c.GetGroups())
	if err := az.narrow(c, k.Limits.Path); err != nil || !k.Limits.ReadOnly {
		return err
	}
	return refuseChange("key "+k.DisplayID(), req)
}
