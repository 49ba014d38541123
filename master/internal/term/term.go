package term

import (
	"cmp"
	"context"
	"fmt"
	"sync"
	"sync/atomic"
	"time"

	"github.com/hashicorp/go-hclog"

	"dfs/internal/dfs"
	"dfs/internal/dfserr"
	"dfs/internal/meter"
	"dfs/internal/namespace"
	"dfs/master/fsm"
	"dfs/master/internal/clientstate/coherence"
	"dfs/master/kv"
	"dfs/master/raftlog"
	dfsv1 "dfs/proto/dfs/v1"
)

// Config is what a term takes over from its process. All fields but Limits are required.
type Config struct {
	Log     hclog.Logger
	Addr    string // at which clients reach this master
	ID      uint64 // of this master
	Cluster dfs.ClusterID
	Dir     string // the data directory
	DB      *kv.DB
	FSM     *fsm.FSM
	Raft    *raftlog.Node
	Space   *kv.Space
	Clocks  *Timekeeper      // for what deletes by age; other services use Now
	Commits *meter.Histogram // gets the latency of each command
	Limits  coherence.Limits // on cache leases and delegations; zero means the defaults
}

// Term is one term of a leader. Its methods are safe for concurrent use, and only its atomic fields
// change.
type Term struct {
	Config
	// Coherence has the cache leases and delegations.
	Coherence *coherence.Table
	Started   time.Time
	BeganAt   dfs.Index // the state's index when the term began
	Level     uint32    // the apply level; it rises only between terms

	// Package group keeps these up to date.
	Masters     atomic.Pointer[[]string]   // their addresses; nil for a single master
	Disks       atomic.Pointer[DiskStatus] // nil for a single master, or before the first check
	MultiMaster atomic.Bool                // another master could become leader, so intents need witnesses
	Promoting   atomic.Bool                // another master is about to get a vote, so intents are refused
	CutOff      atomic.Bool                // this leader seems cut off and may soon hand over, so no session expires

	number uint64 // Raft's term
	clock  *Clock
	moves  moveGate
	ctx    context.Context
	wg     sync.WaitGroup
	mu     sync.Mutex
	end    bool // guarded by mu; no new goroutines
}

// New begins a term at the state v. The term ends with ctx, and the caller then calls Close.
func New(ctx context.Context, cfg Config, v *fsm.View, prior coherence.PriorTerm) (*Term, error) {
	level, err := v.Level()
	if err != nil {
		return nil, err
	}
	latest, err := v.Clock()
	if err != nil {
		return nil, err
	}
	t := &Term{
		Config: cfg, Coherence: coherence.New(prior, cfg.Limits, time.Now()), Started: time.Now(), BeganAt: v.Index(), Level: level,
		number: cfg.Raft.LeaderTerm(), clock: NewClock(cfg.Clocks.Now, latest), ctx: ctx,
	}
	t.MultiMaster.Store(len(cfg.Raft.Members()) > 1)
	return t, nil
}

// Context returns a context that ends with the term.
func (t *Term) Context() context.Context { return t.ctx }

// Close waits for the goroutines of a term that has ended.
func (t *Term) Close() {
	t.mu.Lock()
	t.end = true
	t.mu.Unlock()
	t.wg.Wait()
}

// ReadBarrier returns once a quorum has confirmed this leader, and the state has everything that
// was committed before the call. It returns ErrNotLeader once the term has ended.
func (t *Term) ReadBarrier(ctx context.Context) (dfs.Index, error) {
	index, err := t.Raft.ReadBarrier(ctx)
	if err == nil && t.ctx.Err() != nil {
		return 0, t.errEnded()
	}
	return index, err
}

// errEnded is the error for a request that has outlasted its term. Raft may accept it, if the
// master leads again, but the request relies on leases and pauses that the new term does not know.
func (t *Term) errEnded() error {
	return dfserr.Errorf(dfserr.ErrNotLeader, "master at %s lost the leadership in the meantime", t.Addr)
}

// Go runs f in a goroutine that Close joins. It does nothing once the term has ended.
func (t *Term) Go(f func(ctx context.Context)) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.end {
		return
	}
	t.wg.Go(func() { f(t.ctx) })
}

// Detach returns a context for work that must not stop halfway when its caller disconnects.
// The context ends with the term. The caller must call release.
func (t *Term) Detach(ctx context.Context) (detached context.Context, release func()) {
	detached, cancel := context.WithCancel(context.WithoutCancel(ctx))
	stop := context.AfterFunc(t.ctx, cancel)
	return detached, func() { stop(); cancel() }
}

// View returns the applied state, which on a leader includes everything that it has acknowledged.
// It does not confirm the leadership, so a reply to a client must use Read instead.
func (t *Term) View() (*fsm.View, error) { return t.FSM.View() }

// AwaitCheck returns nil once a check of the state's hash that began after the call has passed.
func (t *Term) AwaitCheck(ctx context.Context) error { return t.DB.AwaitCheck(ctx) }

// Read returns the state after a read barrier. The view reflects everything that any master
// acknowledged before the call, and at least minIndex, an index that the client has seen. The
// caller must close it. See Deps.Unconfirmed for the exception.
func (t *Term) Read(ctx context.Context, minIndex uint64) (*fsm.View, error) {
	if d := DepsOf(ctx); d == nil || !d.Unconfirmed {
		if _, err := t.ReadBarrier(ctx); err != nil {
			return nil, err
		}
	}
	v, err := t.FSM.View()
	if err != nil {
		return nil, err
	}
	if dfs.Index(minIndex) > v.Index() {
		at := v.Index()
		v.Close()
		return nil, dfserr.Errorf(dfserr.ErrUnavailable,
			"master at %s is at index %d, but the client has seen %d (was the master rolled back?)", t.Addr, at, minIndex)
	}
	DepsOf(ctx).addView(v, !t.Coherence.NoneBlocked() || !t.OldLeasesEnded())
	return v, nil
}

// Propose commits a command and returns its result. If the state machine rejects the command, it
// returns both the result and the command's error. ErrNotLeader means that the term has ended and
// the command has had no effect. After any other error the command may or may not be applied.
func (t *Term) Propose(ctx context.Context, cmd *dfsv1.Command) (*dfsv1.Result, error) {
	if err := t.Space.CheckAny(); err != nil {
		return nil, t.unlessHandingOver(dfserr.Errorf(err,
			"master in %s accepts no changes, not even deletions or new sessions, until its disk has more free space", t.Dir))
	}
	applied := false
	if movesFile(cmd) {
		if err := t.moves.enter(ctx); err != nil {
			return nil, err
		}
		defer func() { t.moves.leave(applied) }()
	}
	cmd.TimeNs, cmd.TruncationsOver = t.Now().UnixNano(), t.Coherence.TakeFinishedTruncations()
	t.Clocks.Stamp(cmd)
	cmd.Term = t.number // the state machine refuses the command in an entry of a later term
	b, err := fsm.Encode(cmd)
	if err != nil {
		return nil, err
	}
	// The order matters: the node can lead again only after the context has ended.
	if !t.Raft.IsLeader() || t.ctx.Err() != nil {
		return nil, cmp.Or(t.Raft.Err(), t.errEnded())
	}
	began := time.Now()
	answer, _, err := t.Raft.Propose(ctx, t.number, b)
	if err != nil {
		return nil, err
	}
	applied = true
	t.Commits.Observe(time.Since(began))
	switch r := answer.(type) {
	case *dfsv1.Result:
		DepsOf(ctx).addCommand(dfs.Index(r.GetIndex()))
		DepsOf(ctx).addConflicts(r.GetHeld())
		return r, fsm.ResultError(r)
	case error:
		return nil, r
	}
	return nil, fmt.Errorf("master: a command was answered with %T", answer)
}

// Inode reads an inode from the applied state. It returns ErrStaleInode if the inode is gone.
func (t *Term) Inode(id dfs.InodeID) (namespace.Inode, error) {
	v, err := t.View()
	if err != nil {
		return namespace.Inode{}, err
	}
	defer v.Close()
	n, ok, err := v.Inode(id)
	if err == nil && !ok {
		err = dfserr.Errorf(dfserr.ErrStaleInode, "inode %d", id)
	}
	if err == nil {
		err = namespace.CheckNotReclaiming(v, id, &n)
	}
	return n, err
}

// OldLeasesEnded reports whether all leases of earlier terms have ended.
func (t *Term) OldLeasesEnded() bool {
	select {
	case <-t.Coherence.Ready():
		return true
	default:
		return false
	}
}

// MasterAddrs returns the addresses of all masters, or nil for a single master.
func (t *Term) MasterAddrs() []string {
	if all := t.Masters.Load(); all != nil {
		return *all
	}
	return nil
}
