package metacache

import (
	"dfs/internal/boottime"
	"dfs/internal/dfs"
)

// This file applies the client's own chunk writes to the lengths in a Tree. The leader does not see
// these writes. It leases the attributes of a file being written to the sole writer, which tracks
// the length itself.

// written is what a Tree knows of the client's own writes to chunks.
type written struct {
	writes  map[dfs.InodeID]*writing // in flight
	ends    map[dfs.InodeID]ending   // finished since the length last changed otherwise; a reply in flight may miss them
	inDoubt *InDoubt                 // has its own mutex, a leaf
}

// writing summarizes the writes in flight to one file.
type writing struct {
	pending   int
	maxEnd    int64 // highest end offset
	unordered bool  // something else changed the length meanwhile, in unknown order
}

// ending summarizes the finished writes to one file.
type ending struct {
	last   Mark  // when the last one finished
	maxEnd int64 // highest end offset
}

func newWritten(boot *boottime.Clock) written {
	return written{writes: map[dfs.InodeID]*writing{}, ends: map[dfs.InodeID]ending{}, inDoubt: NewInDoubt(boot, changedMax)}
}

// Outcome is how a write ended.
type Outcome int

// The outcomes of a write.
const (
	Done    Outcome = iota // every replica has it
	Refused                // it has no effect and never will
	Unknown                // it may have taken effect, or may do so at any time
)

// InDoubt returns the set of files with writes in doubt, which the Tree shares with its client.
func (t *Tree[A]) InDoubt() *InDoubt { return t.inDoubt }

// BeginWrite announces a chunk write that ends at or before end. The caller must call EndWrite
// exactly once. Meanwhile the Tree does not answer with a length that the write may change.
func (t *Tree[A]) BeginWrite(inode dfs.InodeID, end int64) {
	t.mu.Lock()
	defer t.mu.Unlock()
	w := t.writes[inode]
	if w == nil {
		w = &writing{}
		t.writes[inode] = w
	}
	w.pending++
	w.maxEnd = max(w.maxEnd, end)
	t.bumpDataVersionLocked(inode)
	if o := t.attrs[inode]; o != nil {
		o.wrote = true
	}
}

// Accepted extends the cached length to end for a write-back write, which local programs see as
// done. It returns the previous length, if that is known.
func (t *Tree[A]) Accepted(inode dfs.InodeID, end int64) (size int64, known bool) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.usedAt = t.boot.Now()
	n := t.nodes.Peek(inode)
	if n == nil || !n.known {
		return 0, false
	}
	if size = t.kind.Size(n.attr); size < end {
		n.attr = t.kind.Resize(n.attr, end)
	}
	t.endsLocked(inode, end)
	return size, true
}

// EndWrite records the outcome of a write whose written bytes end at end.
func (t *Tree[A]) EndWrite(inode dfs.InodeID, end int64, how Outcome) {
	t.mu.Lock()
	defer t.mu.Unlock()
	w, n := t.writes[inode], t.nodes.Peek(inode)
	if w.pending--; w.pending == 0 {
		delete(t.writes, inode)
	}
	switch {
	case how == Refused:
		return
	case how == Done && !w.unordered:
		if n != nil && n.known && t.kind.Size(n.attr) < end {
			n.attr = t.kind.Resize(n.attr, end)
		}
		t.endsLocked(inode, end)
		return
	case how == Unknown:
		t.inDoubt.Add(inode)
	}
	t.forgetLengthLocked(inode)
}

// Doubt adds a file to InDoubt, and keeps the replies in flight from removing it again.
func (t *Tree[A]) Doubt(inode dfs.InodeID) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.inDoubt.Add(inode)
	t.forgetLengthLocked(inode)
}

func (t *Tree[A]) forgetLengthLocked(inode dfs.InodeID) {
	if n := t.nodes.Peek(inode); n != nil {
		n.known = false
	}
	t.touchLocked(inode)
	t.resizedLocked(inode)
}

func (t *Tree[A]) endsLocked(inode dfs.InodeID, end int64) {
	if len(t.ends) >= changedMax {
		t.ageLocked()
		clear(t.ends)
	}
	t.clock++
	t.ends[inode] = ending{t.clock, max(t.ends[inode].maxEnd, end)}
}

// resizedLocked records that something other than a chunk write has changed the length.
func (t *Tree[A]) resizedLocked(inode dfs.InodeID) {
	delete(t.ends, inode)
	if w := t.writes[inode]; w != nil {
		w.unordered = true
	}
}

// resizedAllLocked is resizedLocked for all files.
func (t *Tree[A]) resizedAllLocked() {
	clear(t.ends)
	for _, w := range t.writes {
		w.unordered = true
	}
}

// growingLocked reports whether writes in flight may extend the file.
func (t *Tree[A]) growingLocked(inode dfs.InodeID, attr A) bool {
	w := t.writes[inode]
	return w != nil && w.maxEnd > t.kind.Size(attr)
}

// cacheableLocked reports whether attributes may be cached despite writes in doubt. If the tail is
// not open, such writes can no longer take effect.
func (t *Tree[A]) cacheableLocked(inode dfs.InodeID, attr A) bool {
	if !t.kind.Open(attr) {
		t.inDoubt.Finalized(inode)
		return true
	}
	return !t.inDoubt.Has(inode)
}

// outgrownLocked reports whether a length requested at m may miss a write that has finished since
// and ends beyond it. The alternative is that another session truncated the file after the write.
func (t *Tree[A]) outgrownLocked(m Mark, inode dfs.InodeID, attr A) bool {
	e := t.ends[inode]
	return m < e.last && e.maxEnd > t.kind.Size(attr)
}

// mergedLocked returns an inode's attributes after one of the client's changes, and whether they
// are known. old is the previous state, and attr comes from the reply.
func (t *Tree[A]) mergedLocked(old *node[A], attr A, keeps, wrote bool) (A, bool) {
	switch {
	case t.kind.Open(attr) && !t.cacheableLocked(old.inode, attr):
		return attr, false
	case keeps && old.known:
		return t.kind.Resize(attr, max(t.kind.Size(attr), t.kind.Size(old.attr))), true
	case keeps && t.kind.Open(attr), wrote:
		return attr, false
	}
	return attr, true
}
