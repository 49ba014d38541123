package master

import (
	"context"
	"slices"
	"sync"
	"time"

	"dfs/internal/dfs"
	"dfs/master/fsm"
	"dfs/master/rights"
	dfsv1 "dfs/proto/dfs/v1"
)

// deps is what the answer to a call depends on. Safe for concurrent use.
type deps struct {
	session dfs.SessionID // that makes the call; 0: not known

	mu      sync.Mutex
	indexes []dfs.Index   // guarded by mu: of commands
	inodes  []dfs.InodeID // guarded by mu
	views   []*fsm.View   // guarded by mu: closed when the call is over

	refused []*dfsv1.BehindRight // guarded by mu: rights because of which commands were refused
}

type depsKey struct{}

// depsOf returns where a call notes what its answer depends on, nil when nobody waits for an
// answer.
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

// view notes what a view is asked: for rights to change names behind, and with track for leases
// that may contradict the answer.
func (d *deps) view(v *fsm.View, track bool) {
	if d == nil {
		return
	}
	if track {
		v.Track()
	}
	v.Guard(d.session)
	d.mu.Lock()
	d.views = append(d.views, v)
	d.mu.Unlock()
}

// addConflicts notes rights of others because of which a command was refused.
func (d *deps) addConflicts(rights []*dfsv1.BehindRight) {
	if d != nil && len(rights) > 0 {
		d.mu.Lock()
		d.refused = append(d.refused, rights...)
		d.mu.Unlock()
	}
}

// conflicts returns the rights of others to change names behind that the call has met.
func (d *deps) conflicts() []*dfsv1.BehindRight {
	d.mu.Lock()
	defer d.mu.Unlock()
	rights := d.refused
	for _, v := range d.views {
		rights = append(rights, v.Held()...)
	}
	return rights
}

// commands returns the commands.
func (d *deps) commands() []dfs.Index {
	d.mu.Lock()
	defer d.mu.Unlock()
	return d.indexes
}

// inodesRead returns the inodes.
func (d *deps) inodesRead() []dfs.InodeID {
	d.mu.Lock()
	defer d.mu.Unlock()
	inodes := slices.Clone(d.inodes)
	for _, v := range d.views {
		inodes = append(inodes, v.Seen()...)
	}
	return inodes
}

// awaitDeps returns when nobody may contradict an answer from memory any more.
func (l *leader) awaitDeps(ctx context.Context, d *deps) error {
	if err := l.awaitOldLeases(ctx, d); err != nil {
		return err
	}
	if l.rights.Quiet() {
		return nil
	}
	return l.awaitRecalls(ctx, d.commands(), d.inodesRead())
}

// awaitRecalls returns when the recalls and truncations are over that concern some commands, by
// index, and some inodes.
func (l *leader) awaitRecalls(ctx context.Context, commands []dfs.Index, inodes []dfs.InodeID) error {
	for _, w := range l.rights.Waits(commands, inodes) {
		if err := awaitOver(ctx, w.Over(), l.rights.Expire); err != nil {
			return err
		}
	}
	return nil
}

// awaitOver returns when something is over. Meanwhile look is called, first at once and then each
// time after as long as it says: it notices what time brings.
func awaitOver(ctx context.Context, over <-chan struct{}, look func(now time.Time) (again time.Duration)) error {
	for {
		if is, err := waitFor(ctx, over, look(time.Now())); is || err != nil {
			return err
		}
	}
}

// waitFor waits until something is over, for at most d, and reports whether it is.
func waitFor(ctx context.Context, what <-chan struct{}, d time.Duration) (over bool, err error) {
	timer := time.NewTimer(d)
	defer timer.Stop()
	select {
	case <-what:
		return true, nil
	case <-timer.C:
		return false, nil
	case <-ctx.Done():
		return false, ctx.Err()
	}
}

// changed tells the table of rights what a command has done. Raft's goroutine calls it before the
// effect can be seen.
func (l *leader) changed(c fsm.Change) {
	h := c.Header
	change := rights.Change{
		Index: c.Index, Touched: c.Touched, Read: c.Read, Cut: c.Cut, Tail: c.Tail, Grants: c.Grants,
		By: rights.Author{Session: dfs.SessionID(h.GetSession()), Stream: h.GetCache(), Covers: h.GetCovers(), All: c.Own},
	}
	if c.Tail != 0 {
		change.Sole = l.sessions.soleWriter(c.Tail)
	}
	if len(c.Accesses) > 0 {
		change.By.Session = c.By
		for _, a := range c.Accesses {
			change.Accesses = append(change.Accesses, rights.Access{Inode: dfs.InodeID(a.GetInode()), AtNs: a.GetAtNs()})
		}
	}
	l.rights.Changed(change, time.Now())
	l.watchers.changed(c.Touched)
}

// waitOutOldLeases waits until the leases of earlier reigns have lapsed.
func (l *leader) waitOutOldLeases(ctx context.Context) {
	if over, err := waitFor(ctx, l.rights.Ready(), dfs.CacheWait); !over && err == nil {
		l.rights.Outlasted()
	}
}
