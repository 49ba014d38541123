package store

import (
	"bytes"
	"cmp"
	"errors"
	"time"

	"dfs/internal/dfs"
	"dfs/internal/dfserr"
	"dfs/internal/vfs"
)

// unreadableTimeout is for how long a disk may refuse to return what a log is opened with until that
// counts as damage: a cable or a controller may come back.
const unreadableTimeout = time.Minute

// unreadable notes that the log could not be read, and reports whether that is so for long enough.
// openMu is held.
func (r *Replica) unreadable() bool {
	if r.unreadableSince == nil {
		now := time.Now()
		r.unreadableSince = &now
	}
	return time.Since(*r.unreadableSince) >= unreadableTimeout
}

// recoverReadable is recoverLog for a log of which the disk does not return everything, for the reason
// given. What it finds is corrupt: nothing is removed or cut off, and the log can be deleted.
func recoverReadable(f vfs.File, cluster dfs.ClusterID, id dfs.ChunkID, cause error) (recovered, error) {
	rec, err := recoverLog(gaps{f}, cluster, id)
	if err != nil && !errors.Is(err, errNeverDurable) || rec.log == nil {
		return rec, cause
	}
	rec.corrupt = cmp.Or(rec.corrupt, dfserr.Errorf(dfserr.ErrCorrupt, "chunk %v: %v", id, cause))
	rec.tornAt, rec.footer = -1, false
	return rec, nil
}

// gaps is a file that returns no records where the disk returns nothing.
type gaps struct{ vfs.File }

// gapSize is how much is given up at a time: no disk has larger sectors.
const gapSize = 4096

func (g gaps) ReadAt(b []byte, off int64) (n int, err error) {
	if n, err = g.File.ReadAt(b, off); !errors.Is(err, vfs.ErrIO) {
		return n, err
	}
	for n = 0; n < len(b); {
		at := off + int64(n)
		part := b[n:min(len(b), n+int(gapSize-at%gapSize))]
		var m int
		if m, err = g.File.ReadAt(part, at); errors.Is(err, vfs.ErrIO) {
			m, err = copy(part, bytes.Repeat([]byte{0xff}, len(part))), nil
		}
		if n += m; err != nil {
			return n, err
		}
	}
	return n, nil
}
