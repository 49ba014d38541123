package store

import (
	"errors"
	"fmt"
	"slices"
	"strings"

	"dfs/internal/dfs"
	"dfs/internal/vfs"
)

// Two marker files on each disk reveal whether it may lack data. masterIndexFile holds the highest
// index that a master has sent this chunkserver; it lags on a disk that was offline while the
// others continued, or that is a copy. The other is bootFile.

const (
	masterIndexFile   = "obeyed"
	masterIndexLayout = "dfs-chunkserver-obeyed 1\nindex %d\n"
)

// readMasterIndex returns the index stored on a disk, or 0 if the file is missing or corrupt.
func (d *disk) readMasterIndex() (index dfs.Index) {
	if !d.readMarker(masterIndexFile, masterIndexLayout, &index) {
		return 0
	}
	return index
}

// readMarker scans a file that encodeMarker has made, and reports whether it exists and is intact.
func (d *disk) readMarker(file, layout string, into ...any) bool {
	b, err := vfs.ReadFile(d.FS, file, 4*dfs.KiB)
	if err != nil {
		return false
	}
	body, _, _ := strings.Cut(string(b), "crc ")
	if _, err := fmt.Sscanf(body, layout, into...); err != nil || string(encodeMarker("%s", body)) != string(b) {
		d.logger.Warn("marker file is damaged", "disk", d.Name, "file", file)
		return false
	}
	return true
}

func encodeMarker(layout string, what ...any) []byte {
	b := fmt.Appendf(nil, layout, what...)
	return fmt.Appendf(b, "crc %08x\n", dfs.CRC(b))
}

// MaxMasterIndex returns the highest index that PersistMasterIndex has stored on any disk, or 0.
func (s *Store) MaxMasterIndex() (greatest dfs.Index) {
	for _, d := range s.disks {
		greatest = max(greatest, dfs.Index(d.masterIndex.Load()))
	}
	return greatest
}

// MinMasterIndex returns the lowest index stored on the disks that are not failed, stale or set
// aside, or 0.
func (s *Store) MinMasterIndex() (least dfs.Index) {
	first := true
	for _, d := range s.disks {
		if at := dfs.Index(d.masterIndex.Load()); d.failed() == nil && !d.stale.Load() && !d.aside.Load() && (first || at < least) {
			least, first = at, false
		}
	}
	return least
}

// PersistMasterIndex durably stores an index on all disks that are neither failed nor stale. It
// fails only if it fails on each of them. Without any such disk it succeeds, so that the server
// keeps serving what it can still read.
func (s *Store) PersistMasterIndex(index dfs.Index) error {
	return s.writeMarkers(masterIndexFile, func(d *disk) []byte {
		if d.stale.Load() {
			return nil
		}
		return encodeMarker(masterIndexLayout, index)
	}, func(d *disk) { d.masterIndex.Store(uint64(index)) })
}

// writeMarkers writes a marker file on each working disk for which marker does not return nil. It
// writes all at once, or a call that one disk has delayed would overwrite newer markers on others.
func (s *Store) writeMarkers(file string, marker func(d *disk) []byte, done func(d *disk)) error {
	var waits []func() error
	for _, d := range s.disks {
		if b := marker(d); b != nil && d.failed() == nil {
			waits = append(waits, d.startMarker(file, b, done))
		}
	}
	var errs []error
	for _, wait := range waits {
		errs = append(errs, wait())
	}
	if slices.Contains(errs, nil) {
		return nil
	}
	return errors.Join(errs...)
}

// startMarker starts to write a marker file. wait returns when it is written or the disk is hung.
func (d *disk) startMarker(file string, b []byte, done func(d *disk)) (wait func() error) {
	if d.hung() {
		return d.errHung
	}
	var err error
	ended := d.s.detach(func() {
		d.markerMu.Lock()
		defer d.markerMu.Unlock()
		if err = vfs.WriteFile(d.FS, file, b, 0o600); err != nil {
			err = diskError(d.Disk, "write to", err)
			return
		}
		done(d)
	})
	return func() error {
		if !d.await(ended) {
			return d.errHung()
		}
		return err
	}
}

// Expected is what the masters know of a server's disks.
type Expected struct {
	Index       dfs.Index // all that were present have stored it
	Absent      []string  // the names of the others
	AbsentIndex dfs.Index // those have stored it
	Rejoined    bool      // an earlier process has registered
}

// MarkStaleDisks compares the disks with the expected index. A disk with a lower one was offline or
// is an old image. Each replica on it is stale until it has caught up again (SuspectReplicas).
func (s *Store) MarkStaleDisks(e Expected) {
	present := len(s.unopened) == 0
	for _, d := range s.disks {
		d.bare.Store(d.mayBeBare(e))
		present = present && !d.bare.Load()
		if at := dfs.Index(d.masterIndex.Load()); d.hadReplicas && at < e.Index && !d.stale.Swap(true) {
			s.logger.Warn("disk is stale (it was offline or is an old image); comparing its replicas with the others",
				"disk", d.Name, "recorded_index", uint64(at), "expected_index", uint64(e.Index))
		}
	}
	s.disksPresent.Store(present)
}

// ClearStaleDisks unmarks all stale disks, once each replica on them is compared or not needed.
func (s *Store) ClearStaleDisks() {
	for _, d := range s.disks {
		if d.stale.Swap(false) {
			s.logger.Info("finished comparing the replicas of a stale disk", "disk", d.Name)
		}
	}
}

// Stale reports whether the replica may lack acknowledged writes: its disk is stale, and it has not
// caught up since.
func (r *Replica) Stale() bool {
	r.s.mu.Lock()
	defer r.s.mu.Unlock()
	return r.staleLocked()
}

func (r *Replica) staleLocked() bool { return r.disk.stale.Load() && r.CaughtUpVersion() == 0 }

// SuspectReplicas returns the chunks with stale replicas, and those with replicas on failed disks,
// each in ascending order.
func (s *Store) SuspectReplicas() (stale, readOnly []dfs.ChunkID) {
	if !slices.ContainsFunc(s.disks, func(d *disk) bool { return d.stale.Load() || d.failed() != nil }) {
		return nil, nil
	}
	s.mu.Lock()
	s.scanLocked(func(r *Replica) {
		if r.staleLocked() {
			stale = append(stale, r.id)
		}
		if r.disk.failed() != nil {
			readOnly = append(readOnly, r.id)
		}
	})
	s.mu.Unlock()
	return sortedSet(stale), sortedSet(readOnly)
}
