package store

import (
	"errors"
	"io/fs"
	"os"

	"dfs/internal/dfs"
	"dfs/internal/dfserr"
	"dfs/internal/vfs"
)

// The leader takes a finished copy for whole unless its server says otherwise, and then deletes the
// former replicas that return. Those may have the bytes of a lost piece, so a server must still
// know of its lost pieces after a restart.

// lostDir has an empty file for each log whose present has had a lost piece.
const lostDir = "lost"

// markLost durably lists a log for FindLost, and keeps the releases that lack it from the disk.
func (d *disk) markLost(id dfs.ChunkID) error {
	var f vfs.File
	err := vfs.MkdirAll(d.FS, lostDir, 0o755)
	if err == nil {
		f, err = d.FS.OpenFile(lostDir+"/"+id.String(), os.O_RDWR|os.O_CREATE, 0o644)
	}
	if err == nil {
		err = errors.Join(f.Close(), d.FS.SyncDir(lostDir), d.requireLayout(fragmentsLayout))
	}
	return err
}

// FindLost returns the replicas that still have lost pieces from before the store was
// opened. It must precede all writes.
func (s *Store) FindLost() (found []dfs.ChunkID) {
	for _, d := range s.disks {
		marks, err := d.FS.ReadDir(lostDir)
		if err != nil && !errors.Is(err, fs.ErrNotExist) {
			d.logger.Warn("cannot list the replicas that have lost blocks", "disk", d.Name, "error", err)
		}
		for _, mark := range marks {
			id, err := dfs.ParseChunkID(mark.Name())
			if err != nil {
				continue
			}
			r, err := s.Replica(id)
			if err == nil {
				err = r.CheckAsOf(0)
			}
			switch {
			case errors.Is(err, dfserr.ErrCorrupt):
				found = append(found, id)
			case err == nil, errors.Is(err, dfserr.ErrNotExist):
				_ = d.FS.Remove(lostDir + "/" + mark.Name()) // the next start tries again
			}
		}
	}
	return found
}
