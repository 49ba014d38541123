package files

import (
	"cmp"
	"maps"
	"slices"
	"sync"

	"dfs/client/internal/chunkio"
	"dfs/client/internal/masters"
	"dfs/internal/dfs"
	"dfs/internal/statefile"
	dfsv1 "dfs/proto/dfs/v1"
)

// atRisk records the client's writes that were acknowledged and are not known to be synced. It has
// closed files too, because a database may write a file in one process, and sync it in another. A
// write leaves the record when a sync has covered it, a truncation has removed it, or it is lost.
//
// A write is in doubt once the client has heard of a later power failure. verify.go resolves that.
type atRisk struct {
	masters *masters.Conn

	mu           sync.Mutex
	files        map[dfs.InodeID]*riskyFile // guarded by mu; their permits are pinned
	byChecked    map[uint64]int             // guarded by mu: the number of files for each riskyFile.checked
	writes       int                        // guarded by mu: the sum over all files
	serial       uint64                     // guarded by mu: the number of acknowledgements so far
	savedWrites  *statefile.Table           // nil without a state file; set before any file is open
	savedWriters *statefile.Table           // likewise
}

// riskyFile is the record of one file. atRisk.mu guards it.
type riskyFile struct {
	writes  []riskyWrite // by index, and then the oldest first; never empty
	checked uint64       // the lowest among writes
	writers []riskyWriter
	latest  Program // the writer of the last write
	aged    bool    // it has not been written since the last call of forgetAged
}

// riskyWrite stands for a series of writes to one chunk, with no power failure between them. If the
// replicas have the last one, they have them all.
type riskyWrite struct {
	index    int64
	chunk    dfs.ChunkID
	last     chunkio.Ack
	from     int64  // the lowest offset in the file
	since    uint64 // an index before the first write
	checked  uint64 // the latest power failure before the first write
	recorded bool   // the leader has got the last write's count, and lists the file if that is lost
	serial   uint64 // of the last acknowledgement
	saved    statefile.Record
}

// riskyWriter is a program that has made some of a file's writes.
type riskyWriter struct {
	Program
	saved statefile.Record
	upTo  []riskyWrite // the file's writes when another program took over; nil if unknown
}

// A risk is a copy of a file's record, for a sync that begins.
type risk struct {
	id      dfs.InodeID
	file    *riskyFile // identifies the record; nil if there is none
	serial  uint64
	since   uint64 // the lowest among the writes, or 0
	checked uint64 // the lowest among the writes, or else known
	known   uint64 // the latest power failure of which the client has heard
}

func (r risk) inDoubt() bool { return r.checked < r.known }

// writersPruned is the step in the number of a file's writers at which the ended ones are
// forgotten.
const writersPruned = 16

// add records an acknowledged write. It returns the number of all writes, and whether it is time
// for pruneWriters.
func (a *atRisk) add(id dfs.InodeID, w riskyWrite, by Program) (writes int, crowded bool) {
	a.mu.Lock()
	defer a.mu.Unlock()
	f := a.fileLocked(id, w.checked)
	if !slices.ContainsFunc(f.writers, func(known riskyWriter) bool { return known.Program == by }) {
		f.writers = append(f.writers, riskyWriter{Program: by, saved: a.savedWriters.Add(uint64(id), by.ID, uint64(by.UID))})
		crowded = len(f.writers)%writersPruned == 0
	}
	if by != f.latest {
		f.changeWriter(by)
	}
	a.serial++
	w.serial, f.aged = a.serial, false
	if series := f.lastOf(w); series != nil && min(series.checked, w.checked) == a.masters.PowerFailedAt() {
		a.extendLocked(id, series, w)
	} else {
		w.saved = a.savedWrites.Add(uint64(id), w.values()...)
		a.insertLocked(f, w)
	}
	return a.writes, crowded
}

// maxUpTo bounds riskyWriter.upTo, because programs may take turns with each write.
const maxUpTo = 16

// changeWriter precedes a write of another program than the latest.
func (f *riskyFile) changeWriter(to Program) {
	for i := range f.writers {
		switch w := &f.writers[i]; {
		case w.Program == to:
			w.upTo = nil
		case w.Program == f.latest && len(f.writes) <= maxUpTo:
			w.upTo = slices.Clone(f.writes)
		}
	}
	f.latest = to
}

// fileLocked returns a file's record. The caller adds a write with the given value of checked.
func (a *atRisk) fileLocked(id dfs.InodeID, checked uint64) *riskyFile {
	f := a.files[id]
	if f == nil {
		f = &riskyFile{checked: checked}
		a.files[id] = f
		a.byChecked[checked]++
		a.masters.Permits.Keep(id)
	}
	return f
}

// endOf returns the position after the last write to the chunk at an index.
func (f *riskyFile) endOf(index int64) int {
	end, _ := slices.BinarySearchFunc(f.writes, index+1, func(w riskyWrite, index int64) int { return cmp.Compare(w.index, index) })
	return end
}

// lastOf returns the latest series of writes to the chunk of w, or nil.
func (f *riskyFile) lastOf(w riskyWrite) *riskyWrite {
	if end := f.endOf(w.index); end > 0 && f.writes[end-1].chunk == w.chunk {
		return &f.writes[end-1]
	}
	return nil
}

func (a *atRisk) insertLocked(f *riskyFile, w riskyWrite) {
	f.writes = slices.Insert(f.writes, f.endOf(w.index), w)
	a.writes++
	a.setCheckedLocked(f, min(f.checked, w.checked))
}

// extendLocked adds a write to a series. Acknowledgements of retries may arrive out of order.
func (a *atRisk) extendLocked(id dfs.InodeID, series *riskyWrite, w riskyWrite) {
	writer := series.last.Writer
	if cmp.Or(cmp.Compare(w.last.Version, series.last.Version), cmp.Compare(w.last.Seq, series.last.Seq)) > 0 {
		series.last, series.recorded = w.last, false
	}
	series.from, series.serial = min(series.from, w.from), w.serial
	if series.last.Writer == writer {
		series.save()
	} else if old := series.saved; !old.IsZero() { // A crash must not leave one writer's id with another's request.
		series.saved = a.savedWrites.Add(uint64(id), series.values()...)
		a.savedWrites.Remove(old)
	}
}

func (a *atRisk) setCheckedLocked(f *riskyFile, checked uint64) {
	if checked != f.checked {
		a.uncountLocked(f)
		f.checked = checked
		a.byChecked[checked]++
	}
}

func (a *atRisk) uncountLocked(f *riskyFile) {
	if a.byChecked[f.checked]--; a.byChecked[f.checked] == 0 {
		delete(a.byChecked, f.checked)
	}
}

// removeLocked removes the writes of a file that match, and its record with the last of them.
func (a *atRisk) removeLocked(id dfs.InodeID, match func(*riskyWrite) bool) {
	f := a.files[id]
	if f == nil {
		return
	}
	f.writes = slices.DeleteFunc(f.writes, func(w riskyWrite) bool {
		if !match(&w) {
			return false
		}
		a.savedWrites.Remove(w.saved)
		a.writes--
		return true
	})
	if len(f.writes) > 0 {
		a.setCheckedLocked(f, slices.MinFunc(f.writes, func(x, y riskyWrite) int { return cmp.Compare(x.checked, y.checked) }).checked)
		return
	}
	for _, w := range f.writers {
		a.savedWriters.Remove(w.saved)
	}
	a.uncountLocked(f)
	delete(a.files, id)
	a.masters.Permits.Drop(id)
}

// inDoubt reports whether a power failure may have taken writes to a file.
func (a *atRisk) inDoubt(id dfs.InodeID) bool {
	known := a.masters.PowerFailedAt()
	if known == 0 {
		return false
	}
	a.mu.Lock()
	defer a.mu.Unlock()
	f := a.files[id]
	return f != nil && f.checked < known
}

// anyInDoubt is inDoubt for all files.
func (a *atRisk) anyInDoubt() bool {
	a.mu.Lock()
	defer a.mu.Unlock()
	for checked := range a.byChecked {
		if checked < a.masters.PowerFailedAt() {
			return true
		}
	}
	return false
}

// of returns the present risk of a file.
func (a *atRisk) of(id dfs.InodeID) risk {
	a.mu.Lock()
	defer a.mu.Unlock()
	known := a.masters.PowerFailedAt()
	r := risk{id: id, file: a.files[id], serial: a.serial, checked: known, known: known}
	if r.file != nil {
		r.checked = r.file.checked
		r.since = slices.MinFunc(r.file.writes, func(x, y riskyWrite) int { return cmp.Compare(x.since, y.since) }).since
	}
	return r
}

// writesOf returns a copy of the writes that a risk still has.
func (a *atRisk) writesOf(r risk) []riskyWrite {
	a.mu.Lock()
	defer a.mu.Unlock()
	if r.file == nil {
		return nil
	}
	return slices.Clone(r.file.writes)
}

// synced removes the writes that a successful sync has covered, given their chunks' indexes. It
// keeps them all if the client has heard of a power failure since the sync began.
func (a *atRisk) synced(r risk, covered func(index int64) bool) {
	a.mu.Lock()
	defer a.mu.Unlock()
	if a.masters.PowerFailedAt() == r.known {
		a.removeLocked(r.id, func(w *riskyWrite) bool { return w.serial <= r.serial && covered(w.index) })
	}
}

func everyChunk(int64) bool { return true }

// lastSerial returns the serial of the latest acknowledgement.
func (a *atRisk) lastSerial() uint64 {
	a.mu.Lock()
	defer a.mu.Unlock()
	return a.serial
}

// truncated removes the writes up to a serial that lie beyond the new end of their file.
func (a *atRisk) truncated(id dfs.InodeID, size int64, serial uint64) {
	a.mu.Lock()
	defer a.mu.Unlock()
	a.removeLocked(id, func(w *riskyWrite) bool { return w.serial <= serial && w.from >= size })
}

// setRecorded notes whether the leader has got some counts of a file. It cannot take over writes
// that are in doubt, because another client may have reused their numbers.
func (a *atRisk) setRecorded(id dfs.InodeID, counts []*dfsv1.HoleCount, recorded bool) {
	a.mu.Lock()
	defer a.mu.Unlock()
	f := a.files[id]
	if f == nil || recorded && f.checked < a.masters.PowerFailedAt() {
		return
	}
	byChunk := make(map[dfs.ChunkID]*dfsv1.HoleCount, len(counts))
	for _, c := range counts {
		byChunk[dfs.ChunkID(c.GetChunk())] = c
	}
	for i := range f.writes {
		w := &f.writes[i]
		if c := byChunk[w.chunk]; c.GetVersion() == uint64(w.last.Version) && c.GetSeq() >= uint64(w.last.Seq) {
			w.recorded = recorded
			w.save()
		}
	}
}

// has reports whether the record of a risk still exists. It is true for a risk without a record.
func (a *atRisk) has(r risk) bool {
	a.mu.Lock()
	defer a.mu.Unlock()
	return r.file == nil || a.files[r.id] == r.file
}

// remove removes a file's record. Before that it passes the programs that have written the file to
// last, which runs under mu.
func (a *atRisk) remove(id dfs.InodeID, last func([]Program)) {
	a.mu.Lock()
	defer a.mu.Unlock()
	last(a.writersLocked(id))
	a.removeLocked(id, func(*riskyWrite) bool { return true })
}

func (a *atRisk) writersLocked(id dfs.InodeID) (programs []Program) {
	if f := a.files[id]; f != nil {
		for _, w := range f.writers {
			programs = append(programs, w.Program)
		}
	}
	return programs
}

// earlierWriters returns the writers of a file that have upTo.
func (a *atRisk) earlierWriters(id dfs.InodeID) []riskyWriter {
	a.mu.Lock()
	defer a.mu.Unlock()
	if f := a.files[id]; f != nil {
		return slices.DeleteFunc(slices.Clone(f.writers), func(w riskyWriter) bool { return len(w.upTo) == 0 })
	}
	return nil
}

// pruneWriters forgets the writers of a file that have ended, except for one of each user.
func (a *atRisk) pruneWriters(id dfs.InodeID, runs func(Program) bool) {
	a.mu.Lock()
	programs := a.writersLocked(id)
	a.mu.Unlock()
	needless, users := map[Program]bool{}, map[uint32]bool{}
	for _, p := range programs {
		needless[p], users[p.UID] = users[p.UID] && !runs(p), true
	}
	a.mu.Lock()
	defer a.mu.Unlock()
	if f := a.files[id]; f != nil {
		f.writers = slices.DeleteFunc(f.writers, func(w riskyWriter) bool {
			if needless[w.Program] {
				a.savedWriters.Remove(w.saved)
			}
			return needless[w.Program]
		})
	}
}

// all returns the files that have a record.
func (a *atRisk) all() []dfs.InodeID {
	a.mu.Lock()
	defer a.mu.Unlock()
	return slices.Sorted(maps.Keys(a.files))
}

func (a *atRisk) countWrites() int {
	a.mu.Lock()
	defer a.mu.Unlock()
	return a.writes
}

// forgetAged removes the files that were there at the previous call, if the leader has taken all
// their writes over and no power failure has followed. It returns the others of that age.
func (a *atRisk) forgetAged() (left []dfs.InodeID) {
	a.mu.Lock()
	defer a.mu.Unlock()
	for _, id := range slices.Sorted(maps.Keys(a.files)) {
		switch f := a.files[id]; {
		case !f.aged:
			f.aged = true
		case f.checked < a.masters.PowerFailedAt(), slices.ContainsFunc(f.writes, func(w riskyWrite) bool { return !w.recorded }):
			left = append(left, id)
		default:
			a.removeLocked(id, func(*riskyWrite) bool { return true })
		}
	}
	return left
}
