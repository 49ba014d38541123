package master

import (
	"context"
	"slices"
	"sync"
	"time"

	"dfs/internal/dfs"
	"dfs/master/chans"
	"dfs/master/coherence"
	"dfs/master/fsm"
	dfsv1 "dfs/proto/dfs/v1"
)

// deps records the commands and inodes that a call's reply depends on. The leader holds the reply
// until no client's cache can contradict them. It is safe for concurrent use.
type deps struct {
	session dfs.SessionID // the caller's session; 0 if unknown

	mu      sync.Mutex
	indexes []dfs.Index   // guarded by mu: of commands
	inodes  []dfs.InodeID // guarded by mu
	views   []*fsm.View   // guarded by mu: closed when the call is over

	refused []*dfsv1.BehindRight // guarded by mu: delegations that caused commands to be rejected
}

type depsKey struct{}

// depsOf returns the deps of a call, or nil if no reply depends on the work.
func depsOf(ctx context.Context) *deps {
	d, _ := ctx.Value(depsKey{}).(*deps)
	return d
}

// caller returns the session that makes the call, 0 when that is not known.
func (d *deps) caller() dfs.SessionID {
	if d == nil {
		return 0
	}
	return d.session
}

func (d *deps) command(index dfs.Index) {
	if d != nil {
		d.mu.Lock()
		d.indexes = append(d.indexes, index)
		d.mu.Unlock()
	}
}

func (d *deps) inode(id dfs.InodeID) {
	if d != nil {
		d.mu.Lock()
		d.inodes = append(d.inodes, id)
		d.mu.Unlock()
	}
}

// view registers a view. The view detects other sessions' directory delegations and, with track,
// records the inodes that it reads, whose cache leases may contradict the reply.
func (d *deps) view(v *fsm.View, track bool) {
	if d == nil {
		return
	}
	if track {
		v.Track()
	}
	v.CheckDelegationsFor(d.session)
	d.mu.Lock()
	d.views = append(d.views, v)
	d.mu.Unlock()
}

// addConflicts records other sessions' delegations that caused a command to be rejected.
func (d *deps) addConflicts(delegations []*dfsv1.BehindRight) {
	if d != nil && len(delegations) > 0 {
		d.mu.Lock()
		d.refused = append(d.refused, delegations...)
		d.mu.Unlock()
	}
}

// conflicts returns the directory delegations of other sessions that the call ran into.
func (d *deps) conflicts() []*dfsv1.BehindRight {
	d.mu.Lock()
	defer d.mu.Unlock()
	delegations := d.refused
	for _, v := range d.views {
		delegations = append(delegations, v.Conflicts()...)
	}
	return delegations
}

// commands returns the indexes of the commands that the call committed.
func (d *deps) commands() []dfs.Index {
	d.mu.Lock()
	defer d.mu.Unlock()
	return d.indexes
}

// inodesRead returns the inodes that the reply depends on.
func (d *deps) inodesRead() []dfs.InodeID {
	d.mu.Lock()
	defer d.mu.Unlock()
	inodes := slices.Clone(d.inodes)
	for _, v := range d.views {
		inodes = append(inodes, v.Seen()...)
	}
	return inodes
}

// awaitDeps waits until no client can contradict the reply from its cache.
func (l *leader) awaitDeps(ctx context.Context, d *deps) error {
	if err := l.awaitOldLeases(ctx, d); err != nil {
		return err
	}
	if l.coherence.NoneBlocked() {
		return nil
	}
	return l.awaitRecalls(ctx, d.commands(), d.inodesRead())
}

// awaitRecalls waits for the recalls and truncations that concern the given commands and inodes.
func (l *leader) awaitRecalls(ctx context.Context, commands []dfs.Index, inodes []dfs.InodeID) error {
	for _, w := range l.coherence.Waits(commands, inodes) {
		if err := awaitOver(ctx, w.Done(), l.coherence.Expire); err != nil {
			return err
		}
	}
	return nil
}

// awaitOver waits until over is closed. Meanwhile it calls look to handle timeouts: once
// immediately, and again after each delay that look returns.
func awaitOver(ctx context.Context, over <-chan struct{}, look func(now time.Time) (again time.Duration)) error {
	for {
		if is, err := chans.WaitFor(ctx, over, look(time.Now())); is || err != nil {
			return err
		}
	}
}

// changed reports a command's effects to the coherence table and the watchers. Raft's apply goroutine
// calls it before the effects become visible.
func (l *leader) changed(c fsm.Change) {
	h := c.Header
	change := coherence.Change{
		Index: c.Index, Touched: c.Touched, Read: c.Read, Truncated: c.Truncated, Tail: c.Tail, Grants: c.Grants,
		By: coherence.Author{Session: dfs.SessionID(h.GetSession()), Stream: h.GetCache(), Covers: h.GetCovers(), All: c.Own},
	}
	if c.Tail != 0 {
		change.SoleWriter = l.sessions.SoleWriter(c.Tail)
	}
	if len(c.Accesses) > 0 {
		change.By.Session = c.By
		for _, a := range c.Accesses {
			change.Accesses = append(change.Accesses, coherence.Access{Inode: dfs.InodeID(a.GetInode()), AtNs: a.GetAtNs()})
		}
	}
	l.coherence.Changed(change, time.Now())
	l.watchers.changed(c.Touched)
}

// waitOutOldLeases waits until the cache leases of earlier terms have expired.
func (l *leader) waitOutOldLeases(ctx context.Context) {
	if over, err := chans.WaitFor(ctx, l.coherence.Ready(), dfs.CacheWait); !over && err == nil {
		l.coherence.EndGracePeriod()
	}
}
