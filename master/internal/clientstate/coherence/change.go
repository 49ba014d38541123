package coherence

import (
	"slices"
	"time"

	"dfs/internal/dfs"
)

// Limits on the records of changes.
const (
	maxRecentChanges         = 8192
	maxCovers                = 8
	maxTruncationsPerCommand = 64 // finished truncations that one command reports
	// maxPendingAccesses bounds the access times queued for one session. Beyond it, the leader
	// recalls the session's leases instead.
	maxPendingAccesses = 4096
)

// Change describes the effects of one command or, if the command failed, the inodes on which the
// failure depends.
type Change struct {
	Index      dfs.Index
	By         Author
	Touched    []dfs.InodeID // inodes whose cacheable state changed; may repeat
	Read       []dfs.InodeID // inodes that the command read; may repeat
	Accesses   []Access      // access times that it raised; By.Session already knows them
	Truncated  dfs.InodeID   // truncated file whose old bytes chunkservers may still serve; 0: none
	Tail       dfs.InodeID   // file whose length only moved between the inode and its last chunk; 0: none
	Grants     []uint64      // subset of Touched: directories delegated to By.Session, which keeps its leases
	SoleWriter dfs.SessionID // sole writer of Tail, which tracks the length and keeps its lease; 0: none
}

// Author is the session that made a change. The zero value stands for the master.
type Author struct {
	Session dfs.SessionID
	Stream  uint64   // the stream on which its leases were granted
	Covers  []uint64 // inodes whose cache entries it updates itself; ignored if more than maxCovers
	All     bool     // it updates its cache itself for every inode
}

// Access is an access time.
type Access struct {
	Inode dfs.InodeID
	AtNs  int64 // since the Unix epoch
}

// Wait blocks a reply until a set of recalls and truncations has finished.
type Wait struct {
	pending int       // guarded by Table.mu: inodes that still block it
	index   dfs.Index // its key in Table.waits; 0: not in that map
	done    chan struct{}
}

// Done returns a channel that is closed when the wait ends. Until then the caller must call
// Table.Expire at the intervals that it returns.
func (w *Wait) Done() <-chan struct{} { return w.done }

// Changed starts to recall the leases on the inodes that a command changed. The master must call it
// for each command, in order, before the command's effects become visible.
func (t *Table) Changed(c Change, now time.Time) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.last = max(t.last, c.Index)
	if t.unreconnected != nil {
		t.recordGraceChangeLocked(c)
	}
	if c.Truncated != 0 {
		t.beginTruncationLocked(c.Index, c.Truncated)
	}
	if len(t.sessions) == 0 && len(t.truncations) == 0 {
		t.changed.forget(c.Index) // no session can get a lease now, and one that attaches later reads newer state
		return
	}
	t.queueAccessTimesLocked(c, now)
	var w *Wait
	for _, ino := range c.Touched {
		t.changed.record(ino, c.Index)
		keep := t.coveredLocked(c.By, ino)
		if ino == c.Tail {
			keep = c.SoleWriter
		} else if slices.Contains(c.Grants, uint64(ino)) {
			keep = c.By.Session
		}
		if n := t.inodes[ino]; n != nil && t.recallLocked(ino, n, keep, now) {
			w = joinLocked(w, n)
		}
	}
	if t.blocked.Load() > 0 {
		for _, ino := range c.Read {
			if n := t.inodes[ino]; n != nil && n.blocked() {
				w = joinLocked(w, n)
			}
		}
	}
	if w != nil {
		w.index = c.Index
		t.waits[c.Index] = w
		t.waited = append(t.waited, c.Index)
	}
}

// queueAccessTimesLocked queues new access times for the lease holders. No reply waits for this:
// the holders see the times soon, and keep their leases.
func (t *Table) queueAccessTimesLocked(c Change, now time.Time) {
	for _, a := range c.Accesses {
		t.changed.record(a.Inode, c.Index)
		n := t.inodes[a.Inode]
		if n == nil {
			continue
		}
		for _, id := range slices.Clone(n.holders.Members()) {
			s := t.sessions[id]
			switch {
			case id == c.By.Session:
			case len(s.accesses) >= maxPendingAccesses:
				t.recallOneLocked(a.Inode, n, id, s, now)
			default:
				if s.accesses == nil {
					s.accesses = map[dfs.InodeID]int64{}
				}
				s.accesses[a.Inode] = max(s.accesses[a.Inode], a.AtNs)
				s.notify()
			}
		}
	}
}

// coveredLocked returns the author's session if it updates its own cache for the changed inode, and
// so keeps its lease. Otherwise it returns 0.
func (t *Table) coveredLocked(by Author, ino dfs.InodeID) dfs.SessionID {
	if (by.All || len(by.Covers) <= maxCovers && slices.Contains(by.Covers, uint64(ino))) && t.sessionOnStreamLocked(by.Session, by.Stream) != nil {
		return by.Session
	}
	return 0
}

// joinLocked makes w also wait for the blocked inode n. It creates w if it is nil.
func joinLocked(w *Wait, n *inode) *Wait {
	if w == nil {
		w = &Wait{done: make(chan struct{})}
	}
	// A Wait joins all its inodes under one hold of the lock, so only the last entry can be w.
	if len(n.waits) == 0 || n.waits[len(n.waits)-1] != w {
		n.waits = append(n.waits, w)
		w.pending++
	}
	return w
}

// NoneBlocked reports whether no inode blocks replies at the moment.
func (t *Table) NoneBlocked() bool { return t.blocked.Load() == 0 }

// Waits returns the waits that must end before the leader sends a reply that depends on the given
// commands and on reads of the given inodes.
func (t *Table) Waits(commands []dfs.Index, inodes []dfs.InodeID) (list []*Wait) {
	t.mu.Lock()
	defer t.mu.Unlock()
	for _, index := range commands {
		if w := t.waits[index]; w != nil {
			list = append(list, w)
		}
	}
	var w *Wait
	for _, ino := range inodes {
		if n := t.inodes[ino]; n != nil && n.blocked() {
			w = joinLocked(w, n)
		}
	}
	if w != nil {
		list = append(list, w)
	}
	return list
}

// beginTruncationLocked records that a command truncated a file, and blocks replies about it.
func (t *Table) beginTruncationLocked(index dfs.Index, ino dfs.InodeID) {
	n := t.inodes[ino]
	if n == nil {
		n = &inode{}
		t.inodes[ino] = n
	}
	if !n.blocked() {
		t.blocked.Add(1)
	}
	n.truncations++
	t.truncations[index] = ino
}

// Truncating reports whether any of the commands is a truncation that is still in progress.
func (t *Table) Truncating(commands []dfs.Index) bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	return slices.ContainsFunc(commands, func(index dfs.Index) bool { _, ok := t.truncations[index]; return ok })
}

// EndTruncations ends the truncations among the commands: clients can no longer read the removed
// bytes. failed means that the caller could not ensure this, and leaves it to the client's retry
// and to the next term.
func (t *Table) EndTruncations(commands []dfs.Index, failed bool) {
	t.mu.Lock()
	defer t.mu.Unlock()
	for _, index := range commands {
		ino, ok := t.truncations[index]
		if !ok {
			continue
		}
		delete(t.truncations, index)
		if !failed {
			t.finishedTruncations = append(t.finishedTruncations, uint64(index))
		}
		n := t.inodes[ino]
		n.truncations--
		t.unblockLocked(ino, n)
	}
}

// TakeFinishedTruncations returns finished truncations for the next command to record. If that
// command is lost, the next term blocks replies about these files once more.
func (t *Table) TakeFinishedTruncations() []uint64 {
	t.mu.Lock()
	defer t.mu.Unlock()
	n := min(len(t.finishedTruncations), maxTruncationsPerCommand)
	list := t.finishedTruncations[:n:n]
	t.finishedTruncations = t.finishedTruncations[n:]
	return list
}

// recentChanges remembers the most recently changed inodes, and the index of each change.
type recentChanges struct {
	last  map[dfs.InodeID]dfs.Index // the latest change of each inode in ring
	ring  []changedAt
	at    int       // position of the oldest entry, once ring is full
	floor dfs.Index // changes up to this index may have been forgotten
}

type changedAt struct {
	inode dfs.InodeID
	index dfs.Index
}

func newRecentChanges() recentChanges { return recentChanges{last: map[dfs.InodeID]dfs.Index{}} }

// record remembers that a command changed an inode.
func (c *recentChanges) record(ino dfs.InodeID, index dfs.Index) {
	if c.last[ino] == index {
		return
	}
	c.last[ino] = index
	if len(c.ring) < maxRecentChanges {
		c.ring = append(c.ring, changedAt{ino, index})
		return
	}
	old := c.ring[c.at]
	if c.last[old.inode] == old.index {
		delete(c.last, old.inode)
	}
	c.floor = max(c.floor, old.index)
	c.ring[c.at] = changedAt{ino, index}
	c.at = (c.at + 1) % maxRecentChanges
}

// forget treats all changes up to an index as forgotten.
func (c *recentChanges) forget(upTo dfs.Index) { c.floor = upTo }

// since reports whether an inode may have been changed after an index.
func (c *recentChanges) since(ino dfs.InodeID, at dfs.Index) bool {
	return at < c.floor || c.last[ino] > at
}
