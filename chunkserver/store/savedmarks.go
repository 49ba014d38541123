package store

import (
	"encoding/binary"
	"errors"
	"io/fs"
	"os"
	"slices"
	"sync/atomic"
	"time"

	"dfs/internal/dfs"
	"dfs/internal/vfs"
)

// Each disk saves its garbage marks in a file, so that garbage still counts as free space after a
// restart. The file is never synced, and may be incomplete, damaged or outdated. A replica with a
// mark from it is therefore removed only after two more steps: the present leader has discarded it
// again, and its log has shown that it was not revived or created again since the mark was saved.
// Each record is valid by itself, so any mixture of old and new contents is a usable file.

const (
	savedMarksFile = "discarded"
	// savedMarkSize is the length of a record: a chunk, a version, and the checksum of both.
	savedMarkSize = 20
	// maxSavedMarksBytes bounds the file that Open reads.
	maxSavedMarksBytes = 512 * dfs.MiB
	// saveMarksBackoff is how long a disk saves no marks after an error.
	saveMarksBackoff = time.Minute
)

// savedMarks is the state of a disk's savedMarksFile.
type savedMarks struct {
	pending []byte // the records that are not written yet; guarded by Store.mu

	saving atomic.Bool // saveMarks is running, and owns the fields below
	length int64       // of the file's records
	// retryAt is set if the file's contents are unknown. The file is then rewritten at that time.
	retryAt time.Time
}

// appendSavedMark appends a record. A maxVersion of 0 takes back the chunk's earlier marks.
func appendSavedMark(b []byte, id dfs.ChunkID, maxVersion dfs.Version) []byte {
	start := len(b)
	b = binary.LittleEndian.AppendUint64(b, uint64(id))
	b = binary.LittleEndian.AppendUint64(b, uint64(maxVersion))
	return binary.LittleEndian.AppendUint32(b, dfs.CRC(b[start:]))
}

// decodeSavedMark reports whether b is an intact record.
func decodeSavedMark(b []byte) (id dfs.ChunkID, maxVersion dfs.Version, ok bool) {
	if len(b) != savedMarkSize || binary.LittleEndian.Uint32(b[16:]) != dfs.CRC(b[:16]) {
		return 0, 0, false
	}
	return dfs.ChunkID(binary.LittleEndian.Uint64(b)), dfs.Version(binary.LittleEndian.Uint64(b[8:])), true
}

// queueMarkLocked queues a record for the next saveMarks. A removed replica needs none, because
// Open ignores the marks of replicas that it has not listed.
func (r *Replica) queueMarkLocked(maxVersion dfs.Version) {
	if !r.gone {
		r.disk.saved.pending = appendSavedMark(r.disk.saved.pending, r.id, maxVersion)
	}
}

// readSavedMarks returns the contents of savedMarksFile, or nil if it cannot be used.
func (d *disk) readSavedMarks() []byte {
	if d.failed() != nil {
		return nil
	}
	b, err := vfs.ReadFile(d.FS, savedMarksFile, maxSavedMarksBytes)
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		d.logger.Warn("cannot read the list of deleted replicas; they count as used space until the leader discards them again",
			"disk", d.Name, "error", err)
		d.saved.retryAt = time.Now()
	}
	return b
}

// loadSavedMarks marks the listed replicas that a result of readSavedMarks names, in their earlier
// order. The marks belong to a round that has ended, so the store keeps them as it keeps all
// suspended garbage. Open needs no lock for it.
func (d *disk) loadSavedMarks(b []byte) {
	s, now := d.s, time.Now()
	for record := range slices.Chunk(b, savedMarkSize) {
		id, maxVersion, ok := decodeSavedMark(record)
		r := s.replicas[id]
		if !ok || r == nil || r.disk != d {
			continue
		}
		r.unmarkGarbageLocked()
		if maxVersion > 0 {
			s.garbageRound = 1
			r.markGarbageLocked(garbage{r: r, maxVersion: maxVersion, bytes: r.bytes.Load(), since: now, unconfirmed: true, unchecked: true})
		}
		d.saved.pending = d.saved.pending[:0] // the file has these records already
	}
	d.saved.length = int64(len(b) - len(b)%savedMarkSize)
}

// checkSavedMarkLocked compares a loaded mark with the version of the log that has just been
// opened.
func (r *Replica) checkSavedMarkLocked(v dfs.Version) {
	g := r.garbage
	if g == nil || !g.unchecked {
		return
	}
	if v > g.maxVersion {
		g.dropUncheckedLocked()
		return
	}
	g.recountLocked() // recovery may have truncated the log
	g.unchecked = false
}

// checkLog opens the log of a replica whose mark is unchecked. Afterwards the mark is either
// checked or gone.
func (g *garbage) checkLog() {
	r := g.r
	if _, err := r.acquire(); err == nil {
		r.release()
	}
	r.s.mu.Lock()
	defer r.s.mu.Unlock()
	if g.current() && g.unchecked {
		g.dropUncheckedLocked()
	}
}

// dropUncheckedLocked unmarks a replica whose log does not support its loaded mark. If the leader
// has discarded it meanwhile, it may have relied on the mark, and must decide again without it.
func (g *garbage) dropUncheckedLocked() {
	if !g.unconfirmed {
		g.r.s.lostLogs.Add(1) // the leader needs a new chunk report
	}
	g.r.unmarkGarbageLocked()
}

// SaveGarbageMarks writes the changes of the named disk's garbage marks to that disk, but not
// durably. It does no I/O if there are none, and an error does not fail the disk. The caller calls
// it periodically, from one goroutine for each disk, and not after Close or Kill. It may wait for
// the disk.
func (s *Store) SaveGarbageMarks(name string) {
	if d := s.diskNamed(name); d != nil {
		d.saveMarks(false)
	}
}

// saveLastMarks saves the marks of a store that is being closed.
func (s *Store) saveLastMarks() {
	for _, d := range s.disks {
		if !d.hung() {
			d.saveMarks(true)
		}
	}
}

// saveMarks appends the pending records. It rewrites the file once most of its records are
// obsolete, so that the work for each deletion is constant on average. last overrides the backoff.
func (d *disk) saveMarks(last bool) {
	m := &d.saved
	if !m.saving.CompareAndSwap(false, true) {
		return
	}
	defer m.saving.Store(false)
	d.s.mu.Lock()
	records, needed := m.pending, int64(d.discarded)*savedMarkSize
	m.pending = nil
	d.s.mu.Unlock()
	off := m.length
	switch {
	case d.failed() != nil, !last && time.Now().Before(m.retryAt):
		return
	case !m.retryAt.IsZero(), off+int64(len(records)) > 2*needed:
		records, off = d.encodeAllMarks(), 0
	case len(records) == 0:
		return
	}
	m.length, m.retryAt = off+int64(len(records)), time.Time{}
	if err := d.writeSavedMarks(records, off); err != nil {
		d.logger.Debug("cannot save the list of deleted replicas; will retry", "disk", d.Name, "error", err)
		m.retryAt = time.Now().Add(saveMarksBackoff)
	}
}

// encodeAllMarks returns a record for each garbage replica of the disk, oldest first.
func (d *disk) encodeAllMarks() (b []byte) {
	d.s.mu.Lock()
	defer d.s.mu.Unlock()
	for _, g := range d.garbageQueue {
		if g.current() {
			b = appendSavedMark(b, g.r.id, g.maxVersion)
		}
		d.s.yieldLocked()
	}
	return b
}

// writeSavedMarks replaces the file's contents from off on. It overwrites them in place, because a
// full disk has no space for a second file, and a rename would need a sync.
func (d *disk) writeSavedMarks(records []byte, off int64) error {
	f, err := d.FS.OpenFile(savedMarksFile, os.O_RDWR|os.O_CREATE, 0o644)
	if err != nil {
		return err
	}
	if _, err = f.WriteAt(records, off); err == nil && off == 0 {
		err = f.Truncate(int64(len(records)))
	}
	return errors.Join(err, f.Close())
}
