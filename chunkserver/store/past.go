package store

import (
	"slices"
	"sync"

	"dfs/internal/dfs"
	"dfs/internal/dfserr"
)

// This file finds the state that a read is about: the present, or the chunk's state in a snapshot.
// If no mutation is as new as the snapshot, the two are the same. Otherwise the store merges the
// log up to the snapshot, and caches the result.

// maxPastStates is how many earlier states an open log caches.
const maxPastStates = 4

// pastState is an earlier state of a chunk. It is immutable.
type pastState struct {
	layer           // everything up to the state, merged
	until dfs.Index // it is the state of the snapshots above layer.last, at least up to this one
	drops int       // openLog.drops of the log that it describes
}

// pastStates is the cache of an open log.
type pastStates struct {
	mu   sync.Mutex   // held while a state is built, so that concurrent readers build it once
	list []*pastState // guarded by mu; the most recently used is last
}

// located is a range of one state of the chunk.
type located struct {
	Seen
	log     *logFile // the caller must release it
	extents []extent // those that overlap the range
}

// locate finds [off, off+n) in the state of snapshot asOf, or in the present if asOf is 0. It
// appends the extents to buf.
func (st *openLog) locate(asOf dfs.Index, off, n int64, buf []extent) (located, error) {
	st.mu.RLock()
	if err := st.checkIntactLocked(); err != nil {
		st.mu.RUnlock()
		return located{}, err
	}
	x, log := st.x, st.log.acquire()
	if asOf == 0 || dfs.Index(x.newest) < asOf {
		defer st.mu.RUnlock()
		return located{x.seen(off, n), log, x.extents.overlapping(buf, off, off+n)}, nil
	}
	version, drops, end := x.version, st.drops, x.end
	for _, s := range x.pinned {
		if dfs.Index(s.last) < asOf && asOf <= dfs.Index(s.next) {
			end = s.end
		}
	}
	st.mu.RUnlock()
	past, err := st.past.get(log, drops, end, asOf)
	if err != nil {
		st.markCorruptIf(log, err)
		st.releaseLog(log)
		return located{}, err
	}
	// Nothing in the state is uncommitted: a primary orders mutations of a later version only after
	// its activation has given every replica the whole log.
	seen := Seen{Length: past.length, CommittedLength: past.length, Version: version}
	return located{seen, log, past.extents.overlapping(buf, off, off+n)}, nil
}

// releaseLog drops a reader's reference, which closes a log that was replaced meanwhile.
func (st *openLog) releaseLog(log *logFile) {
	if err := log.release(); err != nil {
		st.r.s.logger.Warn("cannot close replica log", "chunk", st.r.id, "error", err)
	}
}

// get returns the state of snapshot asOf, which the records before end must contain. It returns
// ErrStateLost if a compaction has merged that state with later mutations.
func (c *pastStates) get(log *logFile, drops int, end int64, asOf dfs.Index) (*pastState, error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.list = slices.DeleteFunc(c.list, func(s *pastState) bool { return s.drops != drops })
	for i, s := range c.list {
		if dfs.Index(s.last) < asOf && asOf <= s.until {
			c.list = append(slices.Delete(c.list, i, i+1), s)
			return s, nil
		}
	}
	list, err := log.history(fileHeaderSize, end, &log.head.crc)
	if err != nil {
		return nil, err
	}
	layers, err := log.layers(list, noLimit, pinSet{asOf})
	if err != nil {
		return nil, err
	}
	if dfs.Index(layers[0].last) >= asOf {
		return nil, dfserr.Errorf(dfserr.ErrStateLost, "chunk %v as of index %d: no pin has kept that state from being merged with later writes",
			log.head.chunk, asOf)
	}
	if len(c.list) == maxPastStates {
		c.list = slices.Delete(c.list, 0, 1)
	}
	s := &pastState{layer: layers[0], until: asOf, drops: drops}
	c.list = append(c.list, s)
	return s, nil
}

// LengthAsOf returns the chunk's length in the snapshot with index asOf, including mutations that
// are not known to be committed. It returns ErrStateLost if the log no longer has that state.
func (r *Replica) LengthAsOf(asOf dfs.Index) (int64, error) {
	st, err := r.pin()
	if err != nil {
		return 0, err
	}
	defer r.unpin()
	at, err := st.locate(asOf, 0, 0, nil)
	if err != nil {
		return 0, err
	}
	st.releaseLog(at.log)
	return at.Length, nil
}
