package gateway

import (
	"cmp"
	"time"

	"dfs/client"
	"dfs/gateway/internal/frontend"
)

// While the cluster has no leader, no master can confirm a sign-in, yet that is when operators need
// the pages about the cluster. A sign-in that was valid when a master last answered keeps access to
// them until it expires. It gets no client, and so no access to files.

// keepSignIn keeps a browser's credential cached after its last request. Each round of confirm
// still checks it, so the gateway knows at the start of an outage whether the sign-in was revoked.
func (cache *credentialCache) keepSignIn(cred *credential) {
	left := min(cred.expiresAt.Sub(cache.clock.Now()), signInLife)
	cache.keepUntil(cred, time.Now().Add(left+credentialTTL)) // longer, so that an open tab learns of the expiry
}

// unconfirmedPrincipal returns the principal of a sign-in that cannot be confirmed because no
// leader answers, or a refusal if the sign-in has expired since. Otherwise both results are nil.
func (cache *credentialCache) unconfirmedPrincipal(proof client.Proof) (*frontend.Principal, *refusal) {
	if !cache.masterDown.Load() {
		return nil, nil
	}
	cache.mu.Lock()
	defer cache.mu.Unlock()
	cred := cache.all[slotOf(proof)]
	switch {
	case cred == nil || cred.key.Kind != client.KindToken || cred.key.Proxy():
		return nil, nil
	case !cache.clock.Now().Before(cred.expiresAt):
		return nil, unauthorized("the sign-in has expired")
	}
	k := cred.key
	return &frontend.Principal{
		Unconfirmed: true, User: client.Caller{UID: k.UID, GID: k.GID}, Key: cmp.Or(k.Of, k.ID), Path: cmp.Or(k.Path, "/"), ReadOnly: k.ReadOnly,
	}, nil
}
