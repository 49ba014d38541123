package rights

import (
	"slices"
	"time"

	"dfs/internal/dfs"
)

// Bounds of what is kept about changes.
const (
	maxRecentChanges         = 8192
	maxCovers                = 8
	maxTruncationsPerCommand = 64 // in one command
	// maxPendingAccesses bounds the access times that wait to be told to a session. Beyond that its leases
	// are called back instead.
	maxPendingAccesses = 4096
)

// Change is what one command has done, or, when it has failed, what its failure depends on.
type Change struct {
	Index    dfs.Index
	By       Author
	Touched  []dfs.InodeID // about which something has changed that leases are for; may repeat
	Read     []dfs.InodeID // that it looked at; may repeat
	Accesses []Access      // access times that it has raised, of which By.Session knows
	Cut      dfs.InodeID   // whose bytes it has cut off, which chunkservers may still serve; 0: none
	Tail     dfs.InodeID   // whose length has only moved to or from its last chunk; 0: none
	Grants   []uint64      // of Touched: directories on which By.Session has got a right; for it nothing has changed
	Sole     dfs.SessionID // keeps the length of Tail itself: for it nothing has changed; 0: nobody
}

// Author is the session that has made a change; the zero value is the master.
type Author struct {
	Session dfs.SessionID
	Stream  uint64   // on which it was granted its leases
	Covers  []uint64 // inodes on which it takes care of its own lease: at most maxCovers, else none
	All     bool     // it does so for every inode
}

// Access is an access time.
type Access struct {
	Inode dfs.InodeID
	AtNs  int64 // since the Unix epoch
}

// Wait is over when some recalls and truncations are.
type Wait struct {
	pending int       // guarded by Table.mu: inodes that are held
	index   dfs.Index // under which it is in Table.waits; 0: it is not
	done    chan struct{}
}

// Over is closed when it is over. Until then Expire has to be called as it says.
func (w *Wait) Over() <-chan struct{} { return w.done }

// Changed is told of each command, in order, before its effect can be seen. It begins to call back
// the leases on what has changed.
func (t *Table) Changed(c Change, now time.Time) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.last = max(t.last, c.Index)
	if t.unreconnected != nil {
		t.recordGraceChangeLocked(c)
	}
	if c.Cut != 0 {
		t.beginTruncationLocked(c.Index, c.Cut)
	}
	if len(t.sessions) == 0 && len(t.truncations) == 0 {
		t.changed.forget(c.Index) // nobody to grant to: a session that comes later reads what is newer
		return
	}
	t.queueAccessTimesLocked(c, now)
	var w *Wait
	for _, ino := range c.Touched {
		t.changed.record(ino, c.Index)
		keep := t.coveredLocked(c.By, ino)
		if ino == c.Tail {
			keep = c.Sole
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

// queueAccessTimesLocked has the holders of leases told of access times. No answer waits for that: they see
// them soon, and keep their leases.
func (t *Table) queueAccessTimesLocked(c Change, now time.Time) {
	for _, a := range c.Accesses {
		t.changed.record(a.Inode, c.Index)
		n := t.inodes[a.Inode]
		if n == nil {
			continue
		}
		for _, id := range slices.Clone(n.holders) {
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

// coveredLocked returns the session that takes care of its own lease on an inode that it has
// changed, 0 when it does not.
func (t *Table) coveredLocked(by Author, ino dfs.InodeID) dfs.SessionID {
	if (by.All || len(by.Covers) <= maxCovers && slices.Contains(by.Covers, uint64(ino))) && t.sessionOnStreamLocked(by.Session, by.Stream) != nil {
		return by.Session
	}
	return 0
}

// joinLocked makes w, or a new wait, wait for an inode that is held too.
func joinLocked(w *Wait, n *inode) *Wait {
	if w == nil {
		w = &Wait{done: make(chan struct{})}
	}
	if !slices.Contains(n.waits, w) {
		n.waits = append(n.waits, w)
		w.pending++
	}
	return w
}

// Quiet reports whether no answer has to wait at the moment.
func (t *Table) Quiet() bool { return t.blocked.Load() == 0 }

// Waits returns what must be over before an answer may leave that depends on commands, by index,
// and on inodes as they were read.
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

// beginTruncationLocked notes that a command has cut off bytes of a file.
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

// Cutting reports whether there are truncations among some commands that are not over.
func (t *Table) Cutting(commands []dfs.Index) bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	return slices.ContainsFunc(commands, func(index dfs.Index) bool { _, ok := t.truncations[index]; return ok })
}

// CutsOver ends the truncations among some commands: nothing that they have cut off can be read any
// more. failed says that this was not made sure of, and is left to the repetition of the call, and
// to the next reign.
func (t *Table) CutsOver(commands []dfs.Index, failed bool) {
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

// TakeCutsDone returns truncations that are over, for a command to say so. If that comes to
// nothing, the next reign holds back answers about their files once more.
func (t *Table) TakeCutsDone() []uint64 {
	t.mu.Lock()
	defer t.mu.Unlock()
	n := min(len(t.finishedTruncations), maxTruncationsPerCommand)
	list := t.finishedTruncations[:n:n]
	t.finishedTruncations = t.finishedTruncations[n:]
	return list
}

// recentChanges remembers which inodes were changed last, and when.
type recentChanges struct {
	last  map[dfs.InodeID]dfs.Index // of those in ring
	ring  []changedAt
	at    int       // oldest in ring, once that is full
	floor dfs.Index // changes up to here are not remembered
}

type changedAt struct {
	inode dfs.InodeID
	index dfs.Index
}

func newRecentChanges() recentChanges { return recentChanges{last: map[dfs.InodeID]dfs.Index{}} }

// record remembers that an inode was changed.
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

// forget has all changes up to an index count as forgotten.
func (c *recentChanges) forget(upTo dfs.Index) { c.floor = upTo }

// since reports whether an inode may have been changed after an index.
func (c *recentChanges) since(ino dfs.InodeID, at dfs.Index) bool {
	return at < c.floor || c.last[ino] > at
}
