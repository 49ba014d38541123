package gateway

import (
	"cmp"
	"time"

	"dfs/client"
	"dfs/gateway/door"
)

// While the cluster has no leader, no master can confirm a sign-in, yet that is when operators need
// the pages about the cluster. A sign-in that was valid when a master last answered keeps them,
// until it expires. It gets no client, and so no access to files.

// keepSignIn keeps the pass of a browser after its last request. The rounds of confirm go on asking
// about it, so the gateway knows at the start of an outage whether the sign-in has ended.
func (ps *passes) keepSignIn(p *pass) {
	left := min(p.endsAt.Sub(ps.clock.Now()), signInLife)
	ps.keepUntil(p, time.Now().Add(left+passKept)) // an open tab is told that it has expired
}

// unconfirmedVisit returns the visit of a sign-in that cannot be confirmed because no leader
// answers, or the refusal of one that has expired since. Both are nil in any other case.
func (ps *passes) unconfirmedVisit(proof client.Proof) (*door.Visit, *refusal) {
	if !ps.away.Load() {
		return nil, nil
	}
	ps.mu.Lock()
	defer ps.mu.Unlock()
	p := ps.all[hashOf(proof)]
	switch {
	case p == nil || p.key.Kind != client.KindToken || p.key.Proxy():
		return nil, nil
	case !ps.clock.Now().Before(p.endsAt):
		return nil, unknown("the sign-in has expired")
	}
	k := p.key
	return &door.Visit{
		Unconfirmed: true, User: client.Caller{UID: k.UID, GID: k.GID}, Key: cmp.Or(k.Of, k.ID), Path: cmp.Or(k.Path, "/"), ReadOnly: k.ReadOnly,
	}, nil
}
