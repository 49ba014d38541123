package store

import (
	"errors"
	"io/fs"
	"slices"

	"dfs/internal/dfs"
	"dfs/internal/vfs"
)

// unmountedFile marks a directory that may be the bare mount point of a disk. Nothing tells that
// from a directory that was emptied on purpose, so only an administrator removes the file.
const unmountedFile = "UNMOUNTED"

// mayBeBare reports whether the directory has ever been behind the index that the masters expect
// while no file system was mounted on it. Heartbeats wait for it, so it does no I/O on any other
// directory.
func (d *disk) mayBeBare(e Expected) bool {
	if !d.Unmounted {
		return false
	}
	var marked bool
	if d.bare.Load() && (d.hung() || !d.call(func() { marked = d.markedBare() }) || marked) {
		return true
	}
	expected := e.Index
	if d.hadReplicas && slices.Contains(e.Absent, d.Name) {
		expected = e.AbsentIndex // It may be a directory below the mount point of the disk that has returned.
	}
	if e.Rejoined && !d.hadReplicas {
		expected = max(expected, 1) // the masters know no index of a server that has just joined
	}
	if dfs.Index(d.masterIndex.Load()) >= expected {
		return false
	}
	d.call(func() {
		if err := vfs.WriteFile(d.FS, unmountedFile, nil, 0o644); err != nil {
			d.logger.Warn("cannot record that a disk may be absent", "disk", d.Name, "error", err)
		}
	})
	return true
}

func (d *disk) markedBare() bool {
	_, err := d.FS.Stat(unmountedFile)
	return !errors.Is(err, fs.ErrNotExist)
}

// DisksPresent reports whether MarkStaleDisks has found that all disks have opened, and that no
// directory stands in for an absent one. Otherwise a log that the store lacks may return.
func (s *Store) DisksPresent() bool { return s.disksPresent.Load() }
