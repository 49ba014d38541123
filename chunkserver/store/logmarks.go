package store

import (
	"errors"
	"io/fs"
	"os"

	"dfs/internal/dfs"
	"dfs/internal/dfserr"
	"dfs/internal/vfs"
)

// The leader takes a log for whole unless its server says otherwise, and then deletes the former
// replicas that return. Those may have the bytes of a lost piece or a torn tail, so a server must
// still know of these after a restart.

// These directories have an empty file for each marked log.
const (
	lostDir = "lost" // its present has had a lost piece
	tornDir = "torn" // see Replica.Torn
)

// markLog durably lists a log in one of the directories.
func (d *disk) markLog(dir string, id dfs.ChunkID) error {
	if err := vfs.MkdirAll(d.FS, dir, 0o755); err != nil {
		return err
	}
	f, err := d.FS.OpenFile(dir+"/"+id.String(), os.O_RDWR|os.O_CREATE, 0o644)
	if err != nil {
		return err
	}
	return errors.Join(f.Close(), d.FS.SyncDir(dir))
}

// unmarkLog ignores errors, because a mark that stays only makes the leader more careful.
func (d *disk) unmarkLog(dir string, id dfs.ChunkID) { _ = d.FS.Remove(dir + "/" + id.String()) }

// listMarks returns the logs that a directory lists.
func (d *disk) listMarks(dir string) (ids []dfs.ChunkID) {
	marks, err := d.FS.ReadDir(dir)
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		d.logger.Warn("cannot list the marks of damaged replicas", "disk", d.Name, "error", err)
	}
	for _, mark := range marks {
		if id, err := dfs.ParseChunkID(mark.Name()); err == nil {
			ids = append(ids, id)
		}
	}
	return ids
}

// visitMarked calls stays for each replica that was marked when the store opened, and removes its
// mark if that returns false. It also removes the marks without a replica, unless the log may have
// moved to a disk that did not open.
func (s *Store) visitMarked(dir string, stays func(*Replica) bool) {
	for _, d := range s.disks {
		for _, id := range d.marked[dir] {
			r, err := s.Replica(id)
			obsolete := errors.Is(err, dfserr.ErrNotExist) && len(s.unopened) == 0 || err == nil && !stays(r)
			if obsolete && d.failed() == nil && !d.hung() {
				d.call(func() { d.unmarkLog(dir, id) })
			}
		}
	}
}

// markLost lists a log for FindLost, and keeps the releases that lack it from the disk.
func (d *disk) markLost(id dfs.ChunkID) error {
	return errors.Join(d.markLog(lostDir, id), d.requireLayout(fragmentsLayout))
}

// FindLost returns the replicas that still have lost pieces from before the store was opened, or
// that may have them on a disk that hangs. It must precede all writes.
func (s *Store) FindLost() (found []dfs.ChunkID) {
	s.visitMarked(lostDir, func(r *Replica) bool {
		var err error
		d := r.onDisk()
		if d.hung() || !d.call(func() { err = r.CheckAsOf(0) }) || errors.Is(err, dfserr.ErrCorrupt) {
			found = append(found, r.id)
			return true
		}
		return err != nil
	})
	return found
}

// tornBit is above every version in Replica.caughtUp. A field of its own would make each Replica
// larger.
const tornBit = 1 << 63

// Torn reports whether a torn tail was cut off the log, which has not caught up since. Damage to
// unsynced records looks the same, so the tail may have had acknowledged writes.
func (r *Replica) Torn() bool { return r.caughtUp.Load() == tornBit }

// markTorn must precede the cut. It tolerates errors, because a log on a full disk must still open.
func (r *Replica) markTorn(d *disk) {
	r.caughtUp.Store(tornBit)
	if err := d.markLog(tornDir, r.id); err != nil {
		d.logger.Warn("cannot record that a replica has a torn tail", "disk", d.Name, "chunk", r.id, "error", err)
	}
}

// unmarkTorn looks on all disks, because the log may have moved. It waits for none of them.
func (r *Replica) unmarkTorn() {
	for _, d := range r.s.disks {
		if d.failed() == nil && !d.hung() {
			r.s.detach(func() { d.unmarkLog(tornDir, r.id) })
		}
	}
}

// RecallTorn makes Torn true for the logs that an earlier process has cut. It must precede all
// writes.
func (s *Store) RecallTorn() {
	s.visitMarked(tornDir, func(r *Replica) bool {
		r.caughtUp.Store(tornBit)
		return true
	})
}
