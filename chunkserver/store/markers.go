package store

import (
	"errors"
	"fmt"
	"slices"

	"dfs/internal/dfs"
	"dfs/internal/vfs"
)

// What a disk can be vouched for. Two notes on each tell of its past: the greatest index that a
// master has told this chunkserver, which a disk lacks that was away while the others went on, or
// that is a copy; and the run of the machine in which the masters last knew of everything that was
// not synced.

const (
	masterIndexFile   = "obeyed"
	masterIndexLayout = "dfs-chunkserver-obeyed 1\nindex %d\n"
	bootFile          = "boot"
	bootLayout        = "dfs-chunkserver-boot 1\nrun %s\n"
)

// readMasterIndex returns the index that is noted on a disk. A damaged note counts as none.
func (d *disk) readMasterIndex() (index dfs.Index) {
	b, err := vfs.ReadFile(d.FS, masterIndexFile, 4*dfs.KiB)
	if err != nil {
		return 0
	}
	if _, err := fmt.Sscanf(string(b), masterIndexLayout, &index); err != nil || string(encodeMarker(masterIndexLayout, index)) != string(b) {
		d.logger.Warn("a note of which master was obeyed is damaged", "disk", d.Name)
		return 0
	}
	return index
}

func encodeMarker(layout string, what any) []byte {
	b := fmt.Appendf(nil, layout, what)
	return fmt.Appendf(b, "crc %08x\n", dfs.CRC(b))
}

// MaxMasterIndex returns the greatest index that NoteObeyed has noted on any disk, 0 for none.
func (s *Store) MaxMasterIndex() (greatest dfs.Index) {
	for _, d := range s.disks {
		greatest = max(greatest, dfs.Index(d.masterIndex.Load()))
	}
	return greatest
}

// MinMasterIndex returns the index that is noted on all disks which work and have missed nothing, 0 for
// none.
func (s *Store) MinMasterIndex() (least dfs.Index) {
	first := true
	for _, d := range s.disks {
		if at := dfs.Index(d.masterIndex.Load()); d.failed() == nil && !d.stale.Load() && (first || at < least) {
			least, first = at, false
		}
	}
	return least
}

// PersistMasterIndex notes an index durably, on all disks that work and have missed nothing. It fails when
// that failed on each of them. Where there is none there is nothing to note it on, and what can
// still be read is served.
func (s *Store) PersistMasterIndex(index dfs.Index) error {
	return s.writeMarkers(masterIndexFile, func(d *disk) []byte {
		if d.stale.Load() {
			return nil
		}
		return encodeMarker(masterIndexLayout, index)
	}, func(d *disk) { d.masterIndex.Store(uint64(index)) })
}

// Rebooted reports whether the machine was started anew since NoteBoot, or may have been: the end
// of any log that was not synced may be missing.
func (s *Store) Rebooted() bool {
	return slices.ContainsFunc(s.disks, func(d *disk) bool {
		bootID := d.FS.Boot()
		persisted, err := vfs.ReadFile(d.FS, bootFile, 4*dfs.KiB)
		return d.failed() == nil && (bootID == "" || err != nil || string(persisted) != string(encodeMarker(bootLayout, bootID)))
	})
}

// PersistBootID notes that nothing is missing any more that was lost with the power.
func (s *Store) PersistBootID() error {
	return s.writeMarkers(bootFile, func(d *disk) []byte { return encodeMarker(bootLayout, d.FS.Boot()) }, func(*disk) {})
}

// writeMarkers writes a note on each disk that works, unless there is none for it.
func (s *Store) writeMarkers(file string, marker func(d *disk) []byte, done func(d *disk)) error {
	var errs []error
	working := 0
	for _, d := range s.disks {
		b := marker(d)
		if b == nil || d.failed() != nil {
			continue
		}
		working++
		if err := vfs.WriteFile(d.FS, file, b, 0o644); err != nil {
			errs = append(errs, diskError(d.Disk, "write to", err))
		} else {
			done(d)
		}
	}
	if len(errs) < working {
		return nil
	}
	return errors.Join(errs...)
}

// MarkStaleDisks compares the disks with the index that the masters know to have been noted on all of this
// chunkserver's. One with a lower note was away, or is from the past: no replica that it had counts
// before it has been in step again (Doubtful).
func (s *Store) MarkStaleDisks(persisted dfs.Index) {
	for _, d := range s.disks {
		if at := dfs.Index(d.masterIndex.Load()); d.hadReplicas && at < persisted && !d.stale.Swap(true) {
			s.logger.Warn("a disk has missed something: what is on it is compared with the other replicas", "disk", d.Name, "noted", uint64(at), "expected", uint64(persisted))
		}
	}
}

// ClearStaleDisks ends the doubt about all disks: each replica on them was compared, or is not needed.
func (s *Store) ClearStaleDisks() {
	for _, d := range s.disks {
		if d.stale.Swap(false) {
			s.logger.Info("everything on a disk that had missed something has been compared", "disk", d.Name)
		}
	}
}

// Stale reports whether the replica may be from the past: its disk has missed something, and it was
// not in step since.
func (r *Replica) Stale() bool {
	r.s.mu.Lock()
	defer r.s.mu.Unlock()
	return r.staleLocked()
}

func (r *Replica) staleLocked() bool { return r.disk.stale.Load() && r.CaughtUpVersion() == 0 }

// SuspectReplicas returns, each in ascending order, the chunks with replicas that may be from the past,
// and those with replicas on disks that take no writes any more.
func (s *Store) SuspectReplicas() (stale, readOnly []dfs.ChunkID) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for id, r := range s.replicas {
		if r.staleLocked() {
			stale = append(stale, id)
		}
		if r.disk.failed() != nil {
			readOnly = append(readOnly, id)
		}
	}
	slices.Sort(stale)
	slices.Sort(readOnly)
	return stale, readOnly
}
