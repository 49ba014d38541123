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

// unreadableTimeout is how long read errors may prevent opening a log before the log counts as
// corrupt. A cable or a controller may recover in that time.
const unreadableTimeout = time.Minute

// unreadable records a failed attempt to read the log, and reports whether the failures have lasted
// for unreadableTimeout. openMu is held.
func (r *Replica) unreadable() bool {
	if r.unreadableSince == nil {
		now := time.Now()
		r.unreadableSince = &now
	}
	return time.Since(*r.unreadableSince) >= unreadableTimeout
}

// recoverReadable is recoverLog for a log that is partly unreadable, with the given cause. The
// result is always marked corrupt, so that nothing is removed or truncated but the log can be
// deleted.
func recoverReadable(f vfs.File, cluster dfs.ClusterID, id dfs.ChunkID, cause error) (recovered, error) {
	rec, err := recoverLog(gaps{f}, cluster, id)
	if err != nil && !errors.Is(err, errNeverDurable) || rec.log == nil {
		return rec, cause
	}
	rec.corrupt = cmp.Or(rec.corrupt, dfserr.Errorf(dfserr.ErrCorrupt, "chunk %v: %v", id, cause))
	rec.tornAt, rec.footer = -1, false
	return rec, nil
}

// gaps wraps a file and returns filler, which is no valid record, for unreadable sectors.
type gaps struct{ vfs.File }

// gapSize is the unit in which gaps skips unreadable bytes. No disk has larger sectors.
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
