package kv

import (
	"context"
	"encoding/binary"
	"math/bits"
	"path/filepath"

	"dfs/internal/dfs"
	"dfs/internal/vfs"
)

// sizeTracker knows how many bytes the pairs take in a state stream. Raft announces the size of
// a state stream before it sends it, and measuring it would read the whole state once more.
//
// The writer counts how much the size changes. The size itself comes from the SIZE file, which a
// bulk load and Close write, or else from the first hash check or measurement. It is guarded by
// DB.mu.
type sizeTracker struct {
	base   int64               // the size when the state was opened or installed
	known  bool                // whether base is known
	grown  int64               // the change from base to the visible state
	pinned map[dfs.Index]int64 // the change from base to each state that was pinned while visible
}

// pairBytes returns the number of bytes that appendPair appends.
func pairBytes(key, value []byte) int64 {
	withLength := func(n int) int { return n + (bits.Len(uint(n)|1)+6)/7 }
	return int64(withLength(len(key)) + withLength(len(value)))
}

// StreamSize returns an upper bound on the size of the stream that WriteStream writes for
// index, which is too large by at most a few bytes per frame. Readers ignore what follows a stream,
// so a sender can pad it. It usually reads nothing if index is the newest or was pinned as the
// newest, and otherwise scans the state. Errors are those of ReadAt and of ctx.
func (db *DB) StreamSize(ctx context.Context, index dfs.Index) (int64, error) {
	view, err := db.ReadAt(index)
	if err != nil {
		return 0, err
	}
	defer view.Close()
	size, known := view.size()
	if !known {
		if err := view.scan(ctx, nil, nil, func(k, v []byte) (bool, error) {
			size += pairBytes(k, v)
			return true, nil
		}); err != nil {
			return 0, err
		}
		view.measured(size)
	}
	frames := 2 + size/frameTarget + 1 // header and trailer, full data frames, and the last one
	return int64(len(streamMagic)) + frames*frameHeadBytes + 2*streamInfoBytes + size, nil
}

// grownLocked returns the change in size up to index, if it is known.
func (db *DB) grownLocked(index dfs.Index) (int64, bool) {
	if index == db.visible.Load().index {
		return db.size.grown, true
	}
	grown, known := db.size.pinned[index]
	return grown, known
}

// size returns the size of the view's pairs, or 0 and false.
func (r *ReadTxn) size() (int64, bool) {
	r.db.mu.Lock()
	defer r.db.mu.Unlock()
	if !r.grownKnown || !r.db.size.known || r.gen != r.db.gen {
		return 0, false
	}
	return r.db.size.base + r.grown, true
}

// measured records the size of the view's pairs.
func (r *ReadTxn) measured(size int64) {
	r.db.mu.Lock()
	defer r.db.mu.Unlock()
	if r.grownKnown && r.gen == r.db.gen {
		r.db.size.base, r.db.size.known = size-r.grown, true
	}
}

// writeSize writes a generation's SIZE file: the applied record's index and hash, and the size.
func writeSize(genPath string, rec appliedRecord, size int64) error {
	return writeDurable(genPath, sizeFile, vfs.WithCRC(binary.BigEndian.AppendUint64(sizeHead(rec), uint64(size))))
}

func sizeHead(rec appliedRecord) []byte {
	return append(binary.BigEndian.AppendUint64([]byte(sizeMagic), uint64(rec.index)), rec.hash.Bytes()...)
}

// readSize returns a tracker for the state that rec describes. The size is unknown if the SIZE file
// is missing, damaged or of another state.
func readSize(genPath string, rec appliedRecord) sizeTracker {
	t := sizeTracker{known: rec.keys == 0, pinned: make(map[dfs.Index]int64)}
	name, head := filepath.Join(genPath, sizeFile), sizeHead(rec)
	b, err := readChecked(name)
	if err == nil && len(b) == len(head)+8 && string(b[:len(head)]) == string(head) {
		t.base, t.known = int64(binary.BigEndian.Uint64(b[len(head):])), true
	}
	return t
}
