package lockwait

import (
	"context"
	"slices"
	"time"

	"dfs/internal/dfs"
	"dfs/master/internal/state/locks"
)

// QueryHolders waits until each session with a conflicting lock has released the locks that none of
// its programs holds any more. A non-blocking attempt needs this, so that a program that has seen a
// file's last close return finds the file unlocked. Waiters are woken anyway. asked lists the locks
// that conflicted.
func (q *Queues) QueryHolders(ctx context.Context, place Place, inode dfs.InodeID, k locks.Kind, want *locks.Lock) (asked []locks.Lock, err error) {
	asked, err = q.conflicts(place, inode, k, want)
	if err != nil || len(asked) == 0 {
		return nil, err
	}
	timeout := time.NewTimer(lockQueryTimeout)
	defer timeout.Stop()
	for _, over := range q.Queries.ask(inode, asked) {
		select {
		case <-over:
		case <-timeout.C:
			return asked, nil
		case <-ctx.Done():
			return nil, ctx.Err()
		}
	}
	return asked, nil
}

// conflicts returns the held or reserved locks that would block a request now.
func (q *Queues) conflicts(place Place, inode dfs.InodeID, k locks.Kind, want *locks.Lock) (list []locks.Lock, err error) {
	q.mu.Lock()
	defer q.mu.Unlock()
	r, err := q.readLocks(inode)
	if err != nil {
		return nil, err
	}
	for _, l := range r.Of(k) {
		if l.Conflicts(want) {
			list = append(list, l)
		}
	}
	for _, o := range q.files[inode] {
		if o.woken && o.kind == k && o.place != place && o.want.Conflicts(want) {
			list = append(list, o.want)
		}
	}
	return list, nil
}

// StillConflicts reports whether the refusal of a non-blocking lock request is final. asked lists
// the locks whose holders QueryHolders asked before the attempt, and the refusal is final if one of
// them still conflicts. Otherwise the conflicting lock appeared after the query and may have no
// holder, for example after a late request from a killed process, so the client should try again.
func (q *Queues) StillConflicts(asked []locks.Lock, place Place, inode dfs.InodeID, k locks.Kind, want *locks.Lock) (bool, error) {
	now, err := q.conflicts(place, inode, k, want)
	return slices.ContainsFunc(now, func(l locks.Lock) bool { return slices.Contains(asked, l) }), err
}
