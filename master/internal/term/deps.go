package term

import (
	"context"
	"slices"
	"sync"

	"dfs/internal/dfs"
	"dfs/master/fsm"
	dfsv1 "dfs/proto/dfs/v1"
)

// Deps records the commands and inodes that a call's reply depends on. The leader holds the reply
// until no client's cache can contradict them. It is safe for concurrent use.
type Deps struct {
	Session dfs.SessionID // the caller's session; 0 if unknown
	// Unconfirmed makes Term.Read skip the read barrier. A caller that sets it must pass one
	// afterwards, unless the reply is as safe as the caller's cache.
	Unconfirmed bool

	mu      sync.Mutex
	indexes []dfs.Index   // guarded by mu: of commands
	inodes  []dfs.InodeID // guarded by mu
	views   []*fsm.View   // guarded by mu: closed when the call is over

	refused []*dfsv1.BehindRight // guarded by mu: delegations that caused commands to be rejected
}

type depsKey struct{}

// WithDeps returns a context under which Read and Propose record into d. With a nil d they record
// nothing.
func WithDeps(ctx context.Context, d *Deps) context.Context {
	return context.WithValue(ctx, depsKey{}, d)
}

// DepsOf returns the deps of a call, or nil if no reply depends on the work.
func DepsOf(ctx context.Context) *Deps {
	d, _ := ctx.Value(depsKey{}).(*Deps)
	return d
}

// Caller returns the session that makes the call, 0 when that is not known.
func (d *Deps) Caller() dfs.SessionID {
	if d == nil {
		return 0
	}
	return d.Session
}

func (d *Deps) addCommand(index dfs.Index) {
	if d != nil {
		d.mu.Lock()
		d.indexes = append(d.indexes, index)
		d.mu.Unlock()
	}
}

// AddInode records that the reply depends on an inode. It does nothing on nil Deps.
func (d *Deps) AddInode(id dfs.InodeID) {
	if d != nil {
		d.mu.Lock()
		d.inodes = append(d.inodes, id)
		d.mu.Unlock()
	}
}

// addView registers a view. The view detects other sessions' directory delegations and, with track,
// records the inodes that it reads, whose cache leases may contradict the reply.
func (d *Deps) addView(v *fsm.View, track bool) {
	if d == nil {
		return
	}
	if track {
		v.Track()
	}
	v.CheckDelegationsFor(d.Session)
	d.mu.Lock()
	d.views = append(d.views, v)
	d.mu.Unlock()
}

// addConflicts records other sessions' delegations that caused a command to be rejected.
func (d *Deps) addConflicts(delegations []*dfsv1.BehindRight) {
	if d != nil && len(delegations) > 0 {
		d.mu.Lock()
		d.refused = append(d.refused, delegations...)
		d.mu.Unlock()
	}
}

// Conflicts returns the directory delegations of other sessions that the call ran into.
func (d *Deps) Conflicts() []*dfsv1.BehindRight {
	d.mu.Lock()
	defer d.mu.Unlock()
	delegations := d.refused
	for _, v := range d.views {
		delegations = append(delegations, v.Conflicts()...)
	}
	return delegations
}

// Commands returns the indexes of the commands that the call committed.
func (d *Deps) Commands() []dfs.Index {
	d.mu.Lock()
	defer d.mu.Unlock()
	return d.indexes
}

// InodesRead returns the inodes that the reply depends on.
func (d *Deps) InodesRead() []dfs.InodeID {
	d.mu.Lock()
	defer d.mu.Unlock()
	inodes := slices.Clone(d.inodes)
	for _, v := range d.views {
		inodes = append(inodes, v.Seen()...)
	}
	return inodes
}
