package gateway

import (
	"cmp"
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"net/http"
	"sync"
	"sync/atomic"
	"time"

	"github.com/hashicorp/go-hclog"

	"dfs/client"
	"dfs/gateway/door"
	"dfs/internal/accounts"
	"dfs/internal/boottime"
)

const (
	// confirmEvery is how often the master is asked which of the keys in use have ended.
	confirmEvery = 5 * time.Second
	// confirmedFor is for how long its answer counts.
	confirmedFor = 25 * time.Second
	// passKept is for how long a pass is kept that no request uses.
	passKept = time.Minute
	// maxPasses bounds those that no request uses.
	maxPasses = 10_000
	// checksAtOnce bounds what strangers make the gateway ask of the master.
	checksAtOnce = 16
)

// errKeyEnded ends the requests of a key.
var errKeyEnded = fmt.Errorf("the key was removed, or has ended: %w", client.ErrNoAccess)

// keeper is the master, as passes need it; client.Gateway has the words.
type keeper interface {
	Check(ctx context.Context, p client.Proof) (_ client.Key, refusal string, _ error)
	Keep(ctx context.Context, address string, ids []string) (ended []string, _ error)
	As(k client.Key, groups []uint32) (*client.Client, client.Caller)
}

// passes are the proofs that a master has found good, so that not each request has to ask. All
// times are of this machine's monotonic clock; when a key ends, the master says.
type passes struct {
	master keeper
	names  *accounts.Names
	clock  *boottime.Clock
	checks chan struct{} // an element for each under way
	away   atomic.Bool   // the last round has had no answer: nobody need wait for one

	mu        sync.Mutex
	all       map[[sha256.Size]byte]*pass // guarded by mu: by the hash of the proof
	heardAt   time.Time                   // guarded by mu: when the last round began that a master has answered
	confirmed chan struct{}               // guarded by mu: closed by the next answer
}

// pass is a proof that is good.
type pass struct {
	key    client.Key
	endsAt boottime.Instant // when the key expires, at the earliest
	alive  context.Context  // ends when the key does
	end    context.CancelCauseFunc

	// Guarded by passes.mu.
	confirmedAt time.Time // when the question was asked
	keptUntil   time.Time // although no request uses it
	requests    int
	visits      map[uint32]door.Visit // by user; made anew after each round, with the groups of then

	bearerMu sync.Mutex // held while the master is asked for one
	bearer   bearer     // guarded by bearerMu
}

func newPasses(master keeper, names *accounts.Names) *passes {
	return &passes{master: master, names: names, clock: boottime.New(nil), checks: make(chan struct{}, checksAtOnce), all: map[[sha256.Size]byte]*pass{}, confirmed: make(chan struct{})}
}

func hashOf(p client.Proof) [sha256.Size]byte { return sha256.Sum256([]byte(p.ID + "\x00" + p.Secret)) }

// admit returns the pass of a proof, for one request.
func (ps *passes) admit(ctx context.Context, proof client.Proof) (*pass, *refusal) {
	hash := hashOf(proof)
	ps.mu.Lock()
	if p := ps.all[hash]; p != nil && time.Since(p.confirmedAt) < confirmedFor {
		p.requests++
		ps.mu.Unlock()
		return p, nil
	}
	ps.mu.Unlock()

	asked, askedAt := time.Now(), ps.clock.Now()
	key, no := ps.check(ctx, proof)
	if no != nil {
		if no.status == http.StatusUnauthorized {
			ps.forget(proof) // a later outage must not revive it
		}
		return nil, no
	}
	ps.mu.Lock()
	defer ps.mu.Unlock()
	p := ps.all[hash]
	if p == nil {
		if len(ps.all) >= maxPasses {
			ps.dropUnusedLocked(true)
		}
		p = &pass{key: key, endsAt: askedAt.Add(key.Left), visits: map[uint32]door.Visit{}}
		p.alive, p.end = context.WithCancelCause(context.Background())
		ps.all[hash] = p
	}
	p.confirmedAt = asked
	p.requests++
	return p, nil
}

// check asks the master about a proof.
func (ps *passes) check(ctx context.Context, proof client.Proof) (client.Key, *refusal) {
	if ps.away.Load() {
		return client.Key{}, refusalOf(client.ErrUnavailable)
	}
	ctx, cancel := door.Quick(ctx)
	defer cancel()
	select {
	case ps.checks <- struct{}{}:
		defer func() { <-ps.checks }()
	case <-ctx.Done():
		return client.Key{}, refusalOf(ctx.Err())
	}
	key, why, err := ps.master.Check(ctx, proof)
	switch {
	case errors.Is(err, client.ErrNoAccess): // the gateway's own, and no business of strangers
		return key, &refusal{http.StatusServiceUnavailable, "the cluster does not let this gateway in: its log says why"}
	case err != nil:
		return key, refusalOf(err)
	case why != "":
		return key, unknown("%s", why)
	}
	return key, nil
}

// release ends a request's use of a pass.
func (ps *passes) release(p *pass) {
	ps.keepUntil(p, time.Now().Add(passKept))
	ps.mu.Lock()
	defer ps.mu.Unlock()
	p.requests--
}

// keepUntil keeps a pass for so long at least, unless its key ends or there are too many.
func (ps *passes) keepUntil(p *pass, until time.Time) {
	ps.mu.Lock()
	defer ps.mu.Unlock()
	if until.After(p.keptUntil) {
		p.keptUntil = until
	}
}

// forget ends the pass of a proof at once, when this gateway knows that the token has ended.
func (ps *passes) forget(proof client.Proof) {
	ps.mu.Lock()
	defer ps.mu.Unlock()
	hash := hashOf(proof)
	if p := ps.all[hash]; p != nil {
		delete(ps.all, hash)
		time.AfterFunc(time.Second, func() { p.end(errKeyEnded) }) // the request that has asked for it gets its answer
	}
}

func (ps *passes) dropUnusedLocked(early bool) {
	for hash, p := range ps.all {
		if p.requests == 0 && (early || time.Now().After(p.keptUntil)) {
			delete(ps.all, hash)
		}
	}
}

// visitOf returns a visit by a pass. k is its key, as it asks for one user.
func (ps *passes) visitOf(p *pass, k client.Key) *door.Visit {
	ps.mu.Lock()
	v, known := p.visits[k.UID]
	ps.mu.Unlock()
	if known {
		return &v
	}
	v = door.Visit{
		Key: cmp.Or(k.Of, k.ID), Path: cmp.Or(k.Path, "/"), ReadOnly: k.ReadOnly, Confirmed: func(ctx context.Context) error { return ps.await(ctx, p) },
	}
	v.FS, v.User = ps.master.As(k, ps.names.GroupsOf(k.UID)) // may ask a server
	v.Scope = fmt.Sprint(v.Key, v.User.UID, v.User.GID, v.User.Groups)
	ps.mu.Lock()
	defer ps.mu.Unlock()
	p.visits[k.UID] = v
	return &v
}

// await returns when a master has confirmed a pass of late.
func (ps *passes) await(ctx context.Context, p *pass) error {
	for {
		ps.mu.Lock()
		age, confirmed := time.Since(p.confirmedAt), ps.confirmed
		ps.mu.Unlock()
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

// confirm asks which of the keys in use have ended, and ends their requests.
func (ps *passes) confirm(ctx context.Context, address string) error {
	asked := time.Now()
	ps.mu.Lock()
	ps.dropUnusedLocked(false)
	hashes, ids := map[string][sha256.Size]byte{}, make([]string, 0, len(ps.all))
	for hash, p := range ps.all {
		hashes[p.key.ID], ids = hash, append(ids, p.key.ID)
	}
	ps.mu.Unlock()

	ctx, cancel := door.Quick(ctx)
	defer cancel()
	ended, err := ps.master.Keep(ctx, address, ids)
	ps.away.Store(door.Away(err))
	if errors.Is(err, client.ErrNoAccess) { // the gateway was expelled
		ended = ids
	}
	ps.mu.Lock()
	defer ps.mu.Unlock()
	for _, id := range ended {
		if p := ps.all[hashes[id]]; p != nil {
			p.end(errKeyEnded)
			delete(ps.all, hashes[id])
		}
	}
	if err != nil {
		return err
	}
	for _, hash := range hashes {
		if p := ps.all[hash]; p != nil && asked.After(p.confirmedAt) {
			p.confirmedAt = asked
			clear(p.visits)
		}
	}
	ps.heardAt = asked
	close(ps.confirmed)
	ps.confirmed = make(chan struct{})
	return nil
}

// keep confirms until ctx ends.
func (ps *passes) keep(ctx context.Context, address string, log hclog.Logger) {
	tick := time.NewTicker(confirmEvery)
	defer tick.Stop()
	for failing := false; ; {
		select {
		case <-tick.C:
		case <-ctx.Done():
			return
		}
		err := ps.confirm(ctx, address)
		switch {
		case ctx.Err() != nil:
		case errors.Is(err, client.ErrNoAccess) && !failing:
			log.Error("the cluster does not let this gateway in: it takes a login with a new token that has --gateway, and the limits of before", "error", err)
		case err != nil && !failing:
			log.Warn("no master confirms keys: requests will be refused, and transfers pause", "error", err)
		case err == nil && failing:
			log.Info("a master confirms keys again")
		}
		failing = err != nil
	}
}

// heard reports whether a master has answered of late.
func (ps *passes) heard() bool {
	ps.mu.Lock()
	defer ps.mu.Unlock()
	return time.Since(ps.heardAt) < 3*confirmEvery
}
