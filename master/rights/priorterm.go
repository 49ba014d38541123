package rights

import (
	"slices"

	"dfs/internal/dfs"
)

// A new master knows nothing of the leases that those before it have granted. They can contradict
// an answer only about what has changed since they were granted. Every change has its leases called
// back, and is answered when that is over. So it is enough to know up to which command that was so
// (Recalled): only answers about what has changed after that wait until all who may have such
// leases have come, or cannot trust them any more.

// Former is what a new reign knows of those before it.
type Former struct {
	Sessions []dfs.SessionID // may have leases
	Last     dfs.Index       // the last command
	Recalled dfs.Index       // what Recalled returned at some time, 0 when that is not known
}

// graceChanges is what has happened in this reign before it was ready.
type graceChanges struct {
	changed map[dfs.InodeID]struct{}    // by a command or another way
	read    map[dfs.Index][]dfs.InodeID // at what a command has looked
}

func newGraceChanges() graceChanges {
	return graceChanges{changed: map[dfs.InodeID]struct{}{}, read: map[dfs.Index][]dfs.InodeID{}}
}

// Ready is closed when nobody trusts a lease of an earlier reign any more: all who may have had one
// have come, or ended, or Outlasted was called.
func (t *Table) Ready() <-chan struct{} { return t.ready }

// Outlasted is called dfs.CacheWait after New: who has not come by then trusts nothing any more.
func (t *Table) Outlasted() {
	t.mu.Lock()
	defer t.mu.Unlock()
	for id := range t.unreconnected {
		t.clearPriorLeasesLocked(id)
	}
}

// clearPriorLeasesLocked notes that a session has no lease of an earlier reign.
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

// Came returns what is closed when a session has no lease of an earlier reign any more; nil when it
// has none. What it had open and under way is known from then on, so its calls are taken after
// that.
func (t *Table) Came(id dfs.SessionID) <-chan struct{} {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.unreconnected[id]
}

// Recalled returns the last command of which it is sure that no lease from before it, or before an
// earlier one, is trusted by anybody.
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

// Former tells whether an answer has to wait for Ready that depends on commands, by index, and on
// inodes as they were read. If not, it still has to when one of the inodes in look has changed
// after Former.Recalled, by the state, or is not there any more.
func (t *Table) Former(commands []dfs.Index, inodes []dfs.InodeID) (look []dfs.InodeID, wait bool) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.unreconnected == nil {
		return nil, false
	}
	look = slices.Clone(inodes)
	for _, index := range commands {
		if index > t.prior.Recalled && index <= t.prior.Last {
			return nil, true // the repetition of a call that an earlier reign has not answered, perhaps
		}
		look = append(look, t.grace.read[index]...)
	}
	return look, slices.ContainsFunc(look, func(ino dfs.InodeID) bool { _, ok := t.grace.changed[ino]; return ok })
}

// recordGraceChangeLocked notes what a command has done before the reign was ready.
func (t *Table) recordGraceChangeLocked(c Change) {
	for _, ino := range c.Touched {
		t.grace.changed[ino] = struct{}{}
	}
	if read := slices.Concat(c.Touched, c.Read); len(read) > 0 {
		t.grace.read[c.Index] = read
	}
}
