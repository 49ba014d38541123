package metacache

import (
	"dfs/internal/boottime"
	"dfs/internal/dfs"
)

// What the client's own writes to chunks do to the lengths in a Tree. The master does not know of
// them while they happen: it has leased the attributes of a file that is being written to its only
// writer, who keeps the length itself.

// written is what a Tree knows of the client's own writes to chunks.
type written struct {
	writes map[dfs.InodeID]*writing // under way
	ends   map[dfs.InodeID]ending   // writes that have ended since the length was last changed by other means: an answer that was on its way may not know
	inDoubt  *InDoubt                   // has a mutex of its own, a leaf
}

// writing is the writes of one file under way.
type writing struct {
	pending int
	maxEnd   int64 // the furthest end of any of them
	unordered bool  // something else changed the length meanwhile: the order is not known
}

// ending is what is known of the writes of one file that have ended.
type ending struct {
	last  Mark  // when the last of them did
	maxEnd int64 // the furthest end of any of them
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

// InDoubt returns the memory of files of which a write may still take effect, which the Tree shares
// with its client.
func (t *Tree[A]) InDoubt() *InDoubt { return t.inDoubt }

// BeginWrite says that bytes of a file are about to be written to its chunks, up to end at most.
// EndWrite follows, once. A length that they may be changing is not answered meanwhile.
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

// Accepted says that a write under way, up to end, counts as done for the client's own programs. It
// returns the length before it, if that is known.
func (t *Tree[A]) Accepted(inode dfs.InodeID, end int64) (size int64, known bool) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.usedAt = t.boot.Now()
	n := t.nodes[inode]
	if n == nil || !n.known {
		return 0, false
	}
	if size = t.kind.Size(n.attr); size < end {
		n.attr = t.kind.Resize(n.attr, end)
	}
	t.endsLocked(inode, end)
	return size, true
}

// EndWrite says how a write ended; end is where its bytes end that are written.
func (t *Tree[A]) EndWrite(inode dfs.InodeID, end int64, how Outcome) {
	t.mu.Lock()
	defer t.mu.Unlock()
	w, n := t.writes[inode], t.nodes[inode]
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
	if n != nil {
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

// resizedLocked says that the length has been changed by other means than writes to chunks.
func (t *Tree[A]) resizedLocked(inode dfs.InodeID) {
	delete(t.ends, inode)
	if w := t.writes[inode]; w != nil {
		w.unordered = true
	}
}

// resizedAllLocked says that all lengths may have been.
func (t *Tree[A]) resizedAllLocked() {
	clear(t.ends)
	for _, w := range t.writes {
		w.unordered = true
	}
}

// growingLocked reports whether writes are under way that may change a length.
func (t *Tree[A]) growingLocked(inode dfs.InodeID, attr A) bool {
	w := t.writes[inode]
	return w != nil && w.maxEnd > t.kind.Size(attr)
}

// cacheableLocked reports whether attributes may be stored as far as loose writes go. When the file is
// not open for writing they come too late for ever.
func (t *Tree[A]) cacheableLocked(inode dfs.InodeID, attr A) bool {
	if !t.kind.Open(attr) {
		t.inDoubt.Finalized(inode)
		return true
	}
	return !t.inDoubt.Has(inode)
}

// outgrownLocked reports whether the master may have told a length, asked at m, without knowing of
// a write that has ended since and reached beyond it. If it knew, others have cut the file after
// the write.
func (t *Tree[A]) outgrownLocked(m Mark, inode dfs.InodeID, attr A) bool {
	e := t.ends[inode]
	return m < e.last && e.maxEnd > t.kind.Size(attr)
}

// mergedLocked returns what the attributes of an inode are after an own change, and whether that is
// known: old is how they were, attr what the answer says.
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
