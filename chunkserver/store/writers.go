package store

import (
	"maps"
	"math"
	"slices"

	"dfs/internal/dfs"
	"dfs/internal/dfserr"
	"dfs/internal/lru"
)

// maxWriters is how many writers a replica remembers per chunk. It forgets the least recent writer
// first. That order follows the mutations, so all replicas forget the same writers.
const maxWriters = 4096

// lostWriters is the id of an entry that stands for a table which a decode has lost. Its request
// number is the version of that table's last mutation.
const lostWriters = math.MaxUint64

// done is the offset and seq that a request's mutation got.
type done struct {
	off int64
	seq dfs.Seq
}

// writer is what a replica remembers of one writer.
type writer struct {
	id      uint64
	highest uint64 // highest request number seen
	// recent holds the requests above highest - WriterWindow that were seen.
	recent map[uint64]done
}

// writerTable recognises requests that were already carried out. Not safe for concurrent use.
type writerTable struct {
	byID lru.Map[uint64, *writer]
}

// put remembers a mutation. Writer 0 opts out of duplicate detection.
func (t *writerTable) put(id, request uint64, d done) {
	if id == 0 {
		return
	}
	w := t.byID.Use(id)
	if w == nil {
		w = &writer{id: id, recent: map[uint64]done{}}
		t.byID.PutWithin(maxWriters, id, w)
	}
	if request > w.highest {
		// Forget the requests that leave the window. After a large jump, clear them all at once.
		if request-w.highest >= dfs.WriterWindow {
			clear(w.recent)
		} else {
			for old := w.highest + 1; old <= request; old++ {
				if old > dfs.WriterWindow {
					delete(w.recent, old-dfs.WriterWindow)
				}
			}
		}
		w.highest = request
	} else if w.highest-request >= dfs.WriterWindow {
		return
	}
	w.recent[request] = d
}

// get finds a request. It fails with ErrDuplicate when the request is too old to know.
func (t *writerTable) get(id, request uint64) (d done, found bool, err error) {
	w := t.byID.Peek(id)
	if id == 0 || w == nil {
		return d, false, nil
	}
	if d, found = w.recent[request]; found {
		return d, true, nil
	}
	if request <= w.highest && w.highest-request >= dfs.WriterWindow {
		return d, false, dfserr.Errorf(dfserr.ErrDuplicate, "request %d of writer %016x, which is at %d", request, id, w.highest)
	}
	return d, false, nil
}

// CheckRepeatable returns ErrDuplicate if the log has lost track of the requests that were sent
// with a version.
func (r *Replica) CheckRepeatable(sentWith dfs.Version) error {
	o, err := r.acquire()
	if err != nil {
		return err
	}
	defer r.release()
	o.mu.RLock()
	defer o.mu.RUnlock()
	if err := o.checkIntactLocked(); err != nil {
		return err
	}
	if lost := o.x.writers.byID.Peek(lostWriters); lost != nil && uint64(sentWith) <= lost.highest {
		return dfserr.Errorf(dfserr.ErrDuplicate, "chunk %v has lost its list of recent appends, and may have this one already", r.id)
	}
	return nil
}

// lacks reports whether a request was certainly not applied. A full table may have forgotten the
// writer, so lacks then returns false.
func (t *writerTable) lacks(id, request uint64) bool {
	_, found, err := t.get(id, request)
	return id != 0 && request != 0 && !found && err == nil && t.byID.Len() < maxWriters
}

// These values in the place of a table's number of writers say that the table has another form.
const (
	shortTable  = math.MaxUint32     // see encodeShort
	tableInBase = math.MaxUint32 - 1 // only in a footer: the log has no mutation after its base
)

// hasLongTable reports whether the table of writers would add much to the size of the chunk. Each
// open of a file is a new writer, so small files that are often updated have such tables.
func (x *index) hasLongTable() bool {
	var bytes int64
	for w := range x.writers.byID.Values() {
		bytes += 20 + 24*int64(len(w.recent))
	}
	return bytes > max(dfs.KiB, x.length/64)
}

// encode appends the table to e, the writer that wrote longest ago first.
func (t *writerTable) encode(e *encoder) {
	e.u32(uint32(t.byID.Len()))
	t.encodeWriters(e, e.u64, func(n uint64) { e.u32(uint32(n)) })
}

// encodeShort is like encode, but takes a third of the space. Releases up to 0.7.0 cannot read the
// result, so the store never sends it.
func (t *writerTable) encodeShort(e *encoder) {
	e.u32(shortTable)
	e.u32(uint32(t.byID.Len()))
	t.encodeWriters(e, e.varint, e.varint)
}

func (t *writerTable) encodeWriters(e *encoder, number, count func(uint64)) {
	for w := range t.byID.Values() {
		e.u64(w.id)
		number(w.highest)
		count(uint64(len(w.recent)))
		for _, request := range slices.Sorted(maps.Keys(w.recent)) {
			d := w.recent[request]
			number(request)
			number(uint64(d.off))
			number(uint64(d.seq))
		}
	}
}

// decodeWriters reads what encode or encodeShort wrote.
func decodeWriters(d *decoder) *writerTable {
	number, count := d.u64, func() uint64 { return uint64(d.u32()) }
	if d.skip(shortTable) {
		number, count = d.varint, d.varint
	}
	t := new(writerTable)
	for range d.count(10, maxWriters) {
		id, highest, requests := d.u64(), number(), count()
		if id == 0 || t.byID.Peek(id) != nil || requests > dfs.WriterWindow {
			d.fail("writer %d is listed twice or is invalid", id)
			return t
		}
		w := &writer{id: id, highest: highest, recent: map[uint64]done{}}
		for range requests {
			request := number()
			w.recent[request] = done{off: int64(number()), seq: dfs.Seq(number())}
			if request > highest || highest-request >= dfs.WriterWindow {
				d.fail("request %d outside the window of %d", request, highest)
				return t
			}
		}
		t.byID.Put(id, w)
	}
	return t
}
