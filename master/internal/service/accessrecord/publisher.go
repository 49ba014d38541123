package accessrecord

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	"dfs/internal/agekey"
	"dfs/internal/async"
	"dfs/internal/auth"
	"dfs/internal/dfs"
	"dfs/internal/dfserr"
	"dfs/internal/rpc"
	"dfs/master/fsm"
	"dfs/master/internal/replica/cluster"
	"dfs/master/internal/term"
	dfsv1 "dfs/proto/dfs/v1"
)

const (
	// storeTimeout bounds a call to a chunkserver. It grows by a second for each MiB.
	storeTimeout = 2 * time.Second
	// awaitTimeout covers two rounds in which a server hangs, and is below a client's own timeout.
	awaitTimeout = 6 * time.Second
	// The pauses between rounds, which find the servers that have returned.
	busyPause = time.Second
	idlePause = 10 * time.Second
	// applyPause follows a round that was too early, because Changed precedes a command's effects.
	applyPause = 10 * time.Millisecond
	// reportAfter is how long too few copies must last before health hears of it.
	reportAfter = 30 * time.Second
)

// Config is what a Publisher needs besides its term.
type Config struct {
	Sealer     Sealer
	Pool       *rpc.Pool
	Servers    func() []cluster.Server
	Recipients agekey.Recipients // applies if the state lacks that setting
}

// Publisher sends the record to the chunkservers during one term. It is safe for concurrent use.
type Publisher struct {
	term    *term.Term
	cfg     Config
	changed async.Highest // the index of the term's latest command with Change.Access
	wake    chan struct{}

	current *edition // owned by Run; nil before the first round

	mu     sync.Mutex
	latest outcome         // guarded by mu
	ended  async.Broadcast // notified after each round
}

// edition is one record on its way to the chunkservers.
type edition struct {
	record  *dfsv1.AccessRecord
	sealed  *dfsv1.SealedAccess
	leftOut int                     // keys
	stored  map[dfs.ServerID]uint64 // the servers that have it, with the incarnations that said so
	unable  map[dfs.ServerID]uint64 // likewise, those of release 0.8.0, which keeps no record
}

// outcome is the result of a round.
type outcome struct {
	index   uint64    // of the record; 0 before the first round
	lack    error     // why too few servers have it
	since   time.Time // when the rounds began to have a lack
	leftOut int
}

// NewPublisher returns the Publisher of a term. The caller runs Run, and passes it each Change.
func NewPublisher(t *term.Term, cfg Config) *Publisher {
	return &Publisher{term: t, cfg: cfg, wake: make(chan struct{}, 1)}
}

// Changed takes the effects of a command. It never blocks.
func (p *Publisher) Changed(c fsm.Change) {
	if c.Access {
		p.changed.Raise(uint64(c.Index))
		async.Wake(p.wake)
	}
}

// Await returns nil once enough chunkservers have a record of all changes so far. Otherwise its
// error tells the user that the change has happened nevertheless.
func (p *Publisher) Await(ctx context.Context) error {
	o, ok := p.await(ctx, func(o outcome) bool { return o.lack == nil })
	switch {
	case ok:
		return nil
	case p.term.Context().Err() != nil:
		return dfserr.Errorf(dfserr.ErrNotLeader, "master at %s", p.term.Addr)
	}
	return dfserr.Errorf(dfserr.ErrNoReplica,
		"the change is in effect, but a restore of the masters could still undo it: %v. The leader keeps trying, and 'dfs admin health' warns meanwhile",
		cmp.Or(o.lack, errors.New("the chunkservers are slow")))
}

// Flush is Await for a call that must succeed even without chunkservers. It waits for one attempt.
func (p *Publisher) Flush(ctx context.Context) {
	p.await(ctx, func(outcome) bool { return true })
}

// await waits for a round that covers all changes so far, and whose outcome is enough.
func (p *Publisher) await(ctx context.Context, enough func(outcome) bool) (_ outcome, ok bool) {
	ctx, cancel := context.WithTimeout(ctx, awaitTimeout)
	defer cancel()
	wanted := max(1, p.changed.Load())
	async.Wake(p.wake)
	for {
		p.mu.Lock()
		o, next := p.latest, p.ended.Next()
		p.mu.Unlock()
		if o.index >= wanted && enough(o) {
			return o, true
		}
		select {
		case <-next:
		case <-ctx.Done():
			return o, false
		case <-p.term.Context().Done():
			return o, false
		}
	}
}

// Failure says why a restore could undo a revocation or end valid keys, or returns "". A new leader
// cannot tell which record the absent servers have, so it assumes an outdated one.
func (p *Publisher) Failure() string {
	p.mu.Lock()
	defer p.mu.Unlock()
	switch o := p.latest; {
	case o.lack != nil && time.Since(o.since) >= reportAfter:
		return fmt.Sprintf("a restore could undo the latest revocations: %v", o.lack)
	case o.leftOut > 0:
		return fmt.Sprintf("a restore could end the newest %d gateway keys, because the access record holds only %d", o.leftOut, maxKeys)
	}
	return ""
}

// Run publishes a record at once, and another after each change, until ctx ends.
func (p *Publisher) Run(ctx context.Context) {
	for {
		o, sent := p.round(ctx)
		p.endRound(o)
		pause := idlePause
		if o.index < p.changed.Load() {
			pause = applyPause
		} else if sent || o.lack != nil {
			pause = busyPause
		}
		select {
		case <-p.wake:
		case <-time.After(pause):
		case <-ctx.Done():
			return
		}
	}
}

func (p *Publisher) endRound(o outcome) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if o.since = p.latest.since; p.latest.lack == nil {
		o.since = time.Now()
	}
	p.latest = o
	p.ended.Notify()
}

// round sends the newest record to the keepers that lack it. sent says that one has stored it.
func (p *Publisher) round(ctx context.Context) (o outcome, sent bool) {
	if changed := p.changed.Load(); p.current == nil || p.current.record.GetIndex() < changed {
		next, err := p.newEdition()
		if err != nil {
			return outcome{index: max(1, changed), lack: errors.New(dfserr.Words(err))}, false
		}
		p.current = next
	}
	e := p.current
	servers := slices.DeleteFunc(p.cfg.Servers(), e.excludes)
	targets := slices.DeleteFunc(chooseKeepers(servers), func(s cluster.Server) bool { return e.stored[s.ID] == s.Incarnation })
	errs := make([]error, len(targets))
	var wg sync.WaitGroup
	for i, s := range targets {
		wg.Go(func() { errs[i] = p.store(ctx, s, e.sealed) })
	}
	wg.Wait()
	cause := ""
	for i, s := range targets {
		switch err := errs[i]; {
		case err == nil:
			e.stored[s.ID], sent = s.Incarnation, true
		case errors.Is(err, dfserr.ErrUnsupported):
			e.unable[s.ID] = s.Incarnation
		default:
			cause = fmt.Sprintf(" (%s: %s)", s.Addr, dfserr.Words(err))
		}
	}
	if cause == "" && len(e.unable) > 0 {
		cause = " (those of release 0.8.0 cannot, so upgrade them)"
	}
	o = outcome{index: e.record.GetIndex(), leftOut: e.leftOut}
	if needed := copiesNeeded(slices.DeleteFunc(servers, e.excludes)); len(e.stored) < needed {
		o.lack = fmt.Errorf("%d of the %d chunkservers that are needed have stored the access record%s", len(e.stored), needed, cause)
	}
	return o, sent
}

func (p *Publisher) newEdition() (*edition, error) {
	v, err := p.term.View()
	if err != nil {
		return nil, err
	}
	defer v.Close()
	e := &edition{stored: map[dfs.ServerID]uint64{}, unable: map[dfs.ServerID]uint64{}}
	if e.record, e.leftOut, err = recordOf(v, p.cfg.Recipients, p.term.Now()); err == nil {
		e.sealed, err = p.cfg.Sealer.Seal(e.record)
	}
	return e, err
}

// excludes reports whether a server cannot keep the record.
func (e *edition) excludes(s cluster.Server) bool {
	incarnation, unable := e.unable[s.ID]
	return unable && incarnation == s.Incarnation || e.record.GetMembers()[dfs.MemberName(string(auth.Chunkserver), s.ID.String())].GetExpelled()
}

func (p *Publisher) store(ctx context.Context, s cluster.Server, sealed *dfsv1.SealedAccess) error {
	ctx, cancel := context.WithTimeout(ctx, storeTimeout+time.Duration(len(sealed.GetSealed()))*time.Second/dfs.MiB)
	defer cancel()
	conn, err := p.cfg.Pool.GetServer(s.Addr, s.ID)
	if err == nil {
		_, err = dfsv1.NewAccessRecordsClient(conn).StoreAccess(ctx, sealed)
	}
	return err
}
