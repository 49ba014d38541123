package testcluster

import (
	"context"
	"testing"
	"time"

	"dfs/client"
	"dfs/internal/dfserr"
)

// In a failback, a snapshot of the other site's login becomes the copy's only consistent state.
func TestAdoptedPairLeavesItsLogin(t *testing.T) {
	withCopy(t, func(ctx context.Context, p *provisioned, _ *client.Client, _ client.Mirror) {
		p.must(p.admin.MkdirAll(ctx, "/source", 0o777))
		users := &client.Users{Path: "/source", ReadOnly: true}
		dr, _ := p.logIn(p.token(p.admin, client.TokenOptions{Role: "client", Name: "dr", Life: time.Hour, Joins: 1, Users: users, Mirror: true}), "")
		pair, err := dr.CreateSnapshot(ctx, "/source", "pair")
		p.must(err)
		p.stepped(p.admin.Admin().AddMirror(ctx, "/source", client.AddMirrorOptions{Adopt: true, Pair: client.MirrorPair{Own: pair.ID, Source: 1}}))
		p.refused("deleting the pair", dr.DeleteSnapshot(ctx, "/source", "pair"), dfserr.ErrNotPermitted)
	})
}
