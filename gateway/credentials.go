package gateway

import (
	"cmp"
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"maps"
	"net/http"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/hashicorp/go-hclog"

	"dfs/client"
	"dfs/gateway/internal/frontend"
	"dfs/internal/accounts"
	"dfs/internal/async"
	"dfs/internal/boottime"
)

const (
	// confirmEvery is how often the gateway asks the master which keys in use are no longer valid.
	confirmEvery = 5 * time.Second
	// confirmedFor is how long a confirmation by the master stays valid.
	confirmedFor = 25 * time.Second
	// credentialTTL is how long an unused credential stays cached.
	credentialTTL = time.Minute
	// maxCredentials is the cache size at which all unused credentials are evicted.
	maxCredentials = 10_000
	// maxConcurrentChecks bounds the load that unauthenticated peers can put on the master.
	maxConcurrentChecks = 16
)

// errKeyEnded is the cause with which the requests of a revoked or expired key are cancelled.
var errKeyEnded = fmt.Errorf("the key has expired or was revoked: %w", client.ErrNoAccess)

// keyService is the part of client.Gateway that credentialCache uses.
type keyService interface {
	Check(ctx context.Context, p client.Proof) (_ client.Key, refusal string, _ error)
	CheckSignature(ctx context.Context, s client.Signature) (client.Verdict, error)
	Keep(ctx context.Context, address string, ids []string) (ended []string, _ error)
	As(k client.Key, groups []uint32) (*client.Client, client.Caller)
}

// credentialCache holds the proofs that a master has verified, so that most requests need no RPC.
// All times use this machine's monotonic clock; the master decides when a key expires.
type credentialCache struct {
	master     keyService
	names      *accounts.Names
	clock      *boottime.Clock
	checks     chan struct{} // semaphore for checks in progress
	masterDown atomic.Bool   // the last round got no answer, so checks fail at once

	mu          sync.Mutex
	all         map[cacheSlot]*credential // guarded by mu
	lastRoundAt time.Time                 // guarded by mu: start of the last round that a master answered
	confirmed   async.Broadcast           // guarded by mu: notified when the next round succeeds
}

// cacheSlot identifies a credential by the hash of a proof, or else by the id of a key that has
// signed a request.
type cacheSlot struct {
	proof  [sha256.Size]byte
	signer string
}

// credential is a verified proof or signature.
type credential struct {
	key       client.Key
	expiresAt boottime.Instant // lower bound on the key's expiry
	alive     context.Context  // cancelled when the key is revoked or expires
	end       context.CancelCauseFunc

	// Guarded by credentialCache.mu.
	confirmedAt time.Time // when the confirming RPC was sent
	keptUntil   time.Time // stays cached until then, even if unused
	requests    int
	principals  map[uint32]frontend.Principal // by UID; cleared after each round to pick up group changes
	signingKeys map[string]signingKey         // by scope

	bearerMu sync.Mutex // held while requesting a token from the master
	bearer   bearer     // guarded by bearerMu
}

func newCredentialCache(master keyService, names *accounts.Names) *credentialCache {
	return &credentialCache{
		master: master, names: names, clock: boottime.New(nil), checks: make(chan struct{}, maxConcurrentChecks),
		all: map[cacheSlot]*credential{},
	}
}

func slotOf(p client.Proof) cacheSlot {
	return cacheSlot{proof: sha256.Sum256([]byte(p.ID + "\x00" + p.Secret))}
}

// acquire returns the credential for a proof. The caller must release it when the request ends.
func (cache *credentialCache) acquire(ctx context.Context, proof client.Proof) (*credential, *refusal) {
	slot := slotOf(proof)
	cache.mu.Lock()
	if cred := cache.all[slot]; cred != nil && time.Since(cred.confirmedAt) < confirmedFor {
		cred.requests++
		cache.mu.Unlock()
		return cred, nil
	}
	cache.mu.Unlock()

	asked, askedAt := time.Now(), cache.clock.Now()
	key, refused := cache.check(ctx, proof)
	if refused != nil {
		if refused.status == http.StatusUnauthorized {
			cache.forget(proof) // a later outage must not revive it
		}
		return nil, refused
	}
	return cache.admit(slot, key, asked, askedAt), nil
}

// admit caches and acquires a key that the master has verified. asked and askedAt are when the
// gateway sent the call.
func (cache *credentialCache) admit(slot cacheSlot, key client.Key, asked time.Time, askedAt boottime.Instant) *credential {
	cache.mu.Lock()
	defer cache.mu.Unlock()
	cred := cache.all[slot]
	if cred == nil {
		if len(cache.all) >= maxCredentials {
			cache.dropUnusedLocked(true)
		}
		cred = &credential{key: key, expiresAt: askedAt.Add(key.Left), principals: map[uint32]frontend.Principal{}}
		cred.alive, cred.end = context.WithCancelCause(context.Background())
		cache.all[slot] = cred
	}
	cred.confirmedAt = asked
	cred.requests++
	return cred
}

// check asks the master to verify a proof.
func (cache *credentialCache) check(ctx context.Context, proof client.Proof) (key client.Key, refused *refusal) {
	refused = cache.askMaster(ctx, func(ctx context.Context) (why string, err error) {
		key, why, err = cache.master.Check(ctx, proof)
		return why, err
	})
	return key, refused
}

// askMaster runs a call that verifies a proof or a signature, and returns why it is invalid.
func (cache *credentialCache) askMaster(ctx context.Context, check func(context.Context) (why string, _ error)) *refusal {
	if cache.masterDown.Load() {
		return refusalOf(client.ErrUnavailable)
	}
	ctx, cancel := frontend.WithMasterTimeout(ctx)
	defer cancel()
	select {
	case cache.checks <- struct{}{}:
		defer func() { <-cache.checks }()
	case <-ctx.Done():
		return refusalOf(ctx.Err())
	}
	why, err := check(ctx)
	switch {
	case errors.Is(err, client.ErrNoAccess): // the gateway itself is refused; hide the details from the peer
		return &refusal{http.StatusServiceUnavailable, "the cluster denies this gateway access; see the gateway's log for the reason"}
	case err != nil:
		return refusalOf(err)
	case why != "":
		return unauthorized("%s", why)
	}
	return nil
}

// release ends a request's use of a credential.
func (cache *credentialCache) release(cred *credential) {
	cache.keepUntil(cred, time.Now().Add(credentialTTL))
	cache.mu.Lock()
	defer cache.mu.Unlock()
	cred.requests--
}

// keepUntil keeps a credential cached at least until the given time, unless its key becomes invalid
// or the cache is full.
func (cache *credentialCache) keepUntil(cred *credential, until time.Time) {
	cache.mu.Lock()
	defer cache.mu.Unlock()
	if until.After(cred.keptUntil) {
		cred.keptUntil = until
	}
}

// forget evicts a proof's credential at once. The caller knows that the token is no longer valid.
func (cache *credentialCache) forget(proof client.Proof) {
	cache.mu.Lock()
	defer cache.mu.Unlock()
	slot := slotOf(proof)
	if cred := cache.all[slot]; cred != nil {
		delete(cache.all, slot)
		time.AfterFunc(time.Second, func() { cred.end(errKeyEnded) }) // lets the revoking request send its response
	}
}

func (cache *credentialCache) dropUnusedLocked(early bool) {
	for slot, cred := range cache.all {
		if cred.requests == 0 && (early || time.Now().After(cred.keptUntil)) {
			delete(cache.all, slot)
		}
	}
}

// principalOf returns a principal for a credential. k is the credential's key, narrowed to one
// user.
func (cache *credentialCache) principalOf(cred *credential, k client.Key) (*frontend.Principal, *refusal) {
	cache.mu.Lock()
	v, known := cred.principals[k.UID]
	cache.mu.Unlock()
	if known {
		return &v, nil
	}
	groups, err := cache.names.Groups(k.UID) // may query a directory service
	if err != nil {
		return nil, refusalOf(err)
	}
	v = frontend.Principal{
		Key: cmp.Or(k.Of, k.ID), Path: cmp.Or(k.Path, "/"), ReadOnly: k.ReadOnly,
		Confirmed: func(ctx context.Context) error { return cache.awaitConfirmed(ctx, cred) },
	}
	v.FS, v.User = cache.master.As(k, groups)
	v.Scope = fmt.Sprint(v.Key, v.User.UID, v.User.GID, v.User.Groups)
	cache.mu.Lock()
	defer cache.mu.Unlock()
	cred.principals[k.UID] = v
	return &v, nil
}

// awaitConfirmed waits until a master has confirmed the credential within the last confirmedFor.
func (cache *credentialCache) awaitConfirmed(ctx context.Context, cred *credential) error {
	for {
		cache.mu.Lock()
		age, confirmed := time.Since(cred.confirmedAt), cache.confirmed.Next()
		cache.mu.Unlock()
		if age < confirmedFor {
			return nil
		}
		select {
		case <-confirmed:
		case <-time.After(Patience - age):
			return fmt.Errorf("no master has confirmed the key for %v: %w", Patience, client.ErrUnavailable)
		case <-ctx.Done():
			return context.Cause(ctx)
		}
	}
}

// confirm runs one round: it asks the master which cached keys have expired or been revoked, and
// cancels their requests.
func (cache *credentialCache) confirm(ctx context.Context, address string) error {
	asked := time.Now()
	cache.mu.Lock()
	cache.dropUnusedLocked(false)
	slots := map[string][]cacheSlot{} // by id; a key may be in use as a password and for signatures
	for slot, cred := range cache.all {
		slots[cred.key.ID] = append(slots[cred.key.ID], slot)
	}
	cache.mu.Unlock()
	ids := slices.Collect(maps.Keys(slots))

	ctx, cancel := frontend.WithMasterTimeout(ctx)
	defer cancel()
	ended, err := cache.master.Keep(ctx, address, ids)
	cache.masterDown.Store(frontend.IsUnavailable(err))
	if errors.Is(err, client.ErrNoAccess) { // the gateway was expelled
		ended = ids
	}
	cache.mu.Lock()
	defer cache.mu.Unlock()
	for _, id := range ended {
		for _, slot := range slots[id] {
			if cred := cache.all[slot]; cred != nil {
				cred.end(errKeyEnded)
				delete(cache.all, slot)
			}
		}
	}
	if err != nil {
		return err
	}
	for slot, cred := range cache.all {
		if slices.Contains(slots[cred.key.ID], slot) && asked.After(cred.confirmedAt) {
			cred.confirmedAt = asked
			clear(cred.principals)
		}
	}
	cache.lastRoundAt = asked
	cache.confirmed.Notify()
	return nil
}

// confirmLoop calls confirm periodically until ctx ends.
func (cache *credentialCache) confirmLoop(ctx context.Context, address string, log hclog.Logger) {
	tick := time.NewTicker(confirmEvery)
	defer tick.Stop()
	for failing := false; ; {
		select {
		case <-tick.C:
		case <-ctx.Done():
			return
		}
		err := cache.confirm(ctx, address)
		switch {
		case ctx.Err() != nil:
		case errors.Is(err, client.ErrNoAccess) && !failing:
			log.Error("the cluster denies this gateway access; run 'dfs login' with a new token that has --gateway and the same limits as before", "error", err)
		case err != nil && !failing:
			log.Warn("cannot validate keys with a master; requests will be refused and transfers paused", "error", err)
		case err == nil && failing:
			log.Info("key validation has resumed")
		}
		failing = err != nil
	}
}

// masterAnswered reports whether a master has answered a recent round.
func (cache *credentialCache) masterAnswered() bool {
	cache.mu.Lock()
	defer cache.mu.Unlock()
	return time.Since(cache.lastRoundAt) < 3*confirmEvery
}
