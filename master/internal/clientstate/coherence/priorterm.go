package coherence

import (
	"slices"

	"dfs/internal/dfs"
)

// A new leader does not know which leases its predecessors granted. Such a lease can contradict a
// reply only about an inode that changed after the grant. The leader recalls the leases for every
// change before it acknowledges the change, so it is enough to know the last command for which the
// recalls finished (Recalled). Only replies about later changes wait for the grace period, which
// ends when every session that may hold such leases has reconnected or can no longer trust them.

// PriorTerm is what a new leader knows about earlier terms.
type PriorTerm struct {
	Sessions []dfs.SessionID // sessions that may hold leases
	Last     dfs.Index       // the last command of the earlier terms
	Recalled dfs.Index       // some earlier result of Table.Recalled; 0: unknown
}

// graceChanges records what happened during the grace period.
type graceChanges struct {
	changed map[dfs.InodeID]struct{}    // inodes changed by a command or passed to Recall
	read    map[dfs.Index][]dfs.InodeID // the inodes that each command read or changed
}

func newGraceChanges() graceChanges {
	return graceChanges{changed: map[dfs.InodeID]struct{}{}, read: map[dfs.Index][]dfs.InodeID{}}
}

// Ready returns a channel that is closed when the grace period ends and no session trusts a lease
// from an earlier term: every possible holder has reconnected or ended, or the period timed out.
func (t *Table) Ready() <-chan struct{} { return t.ready }

// EndGracePeriod ends the grace period. The master calls it dfs.CacheWait after New, when the
// sessions that have not reconnected no longer trust their leases.
func (t *Table) EndGracePeriod() {
	t.mu.Lock()
	defer t.mu.Unlock()
	for id := range t.unreconnected {
		t.clearPriorLeasesLocked(id)
	}
}

// clearPriorLeasesLocked records that a session holds no lease from an earlier term.
func (t *Table) clearPriorLeasesLocked(id dfs.SessionID) {
	if t.unreconnected == nil {
		return
	}
	if reconnected := t.unreconnected[id]; reconnected != nil {
		close(reconnected)
		delete(t.unreconnected, id)
	}
	if len(t.unreconnected) == 0 {
		t.unreconnected, t.grace = nil, graceChanges{}
		close(t.ready)
	}
}

// Reconnected returns a channel that is closed once the session holds no lease from an earlier
// term, or nil if it already holds none. The leader knows the session's open files and pending
// changes only from then on, so it holds the session's calls until then.
func (t *Table) Reconnected(id dfs.SessionID) <-chan struct{} {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.unreconnected[id]
}

// Recalled returns the highest index up to which all recalls have finished: no session trusts a
// lease that this command or an earlier one made stale.
func (t *Table) Recalled() dfs.Index {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.unreconnected != nil {
		return t.prior.Recalled
	}
	for len(t.waited) > 0 && t.waits[t.waited[0]] == nil {
		t.waited = t.waited[1:]
	}
	if len(t.waited) > 0 {
		return t.waited[0] - 1
	}
	return t.last
}

// DependsOnPriorTerm reports whether a reply that depends on the given commands and inodes must
// wait for Ready. If wait is false, the caller must still wait if the state shows that an inode in
// look was deleted, or changed after the Recalled index that was passed to New.
func (t *Table) DependsOnPriorTerm(commands []dfs.Index, inodes []dfs.InodeID) (look []dfs.InodeID, wait bool) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.unreconnected == nil {
		return nil, false
	}
	look = slices.Clone(inodes)
	for _, index := range commands {
		if index > t.prior.Recalled && index <= t.prior.Last {
			return nil, true // possibly the retry of a call that an earlier leader did not answer
		}
		look = append(look, t.grace.read[index]...)
	}
	return look, slices.ContainsFunc(look, func(ino dfs.InodeID) bool { _, ok := t.grace.changed[ino]; return ok })
}

// recordGraceChangeLocked records a command that was applied during the grace period.
func (t *Table) recordGraceChangeLocked(c Change) {
	for _, ino := range c.Touched {
		t.grace.changed[ino] = struct{}{}
	}
	if read := slices.Concat(c.Touched, c.Read); len(read) > 0 {
		t.grace.read[c.Index] = read
	}
}
