package files

import (
	"context"
	"errors"

	"dfs/internal/dfs"
	"dfs/internal/dfserr"
)

// This file has the evidence on which the leader cuts a file at its first lost byte, instead of
// leaving a gap (docs/design/power-failures.md).

// reach has the ends of the client's highest writes in one version of a chunk.
type reach struct {
	version     dfs.Version
	sent, acked int64
}

// advance forgets the writes before a version, and reports whether that is the latest. Writes that
// are still on their way count for the new version, in which the Writer sends them again.
func (r *reach) advance(to dfs.Version) bool {
	if to > r.version {
		if r.sent <= r.acked {
			r.sent = 0
		}
		r.version, r.acked = to, 0
	}
	return to == r.version
}

// sent records that a frame is on its way.
func (in *inode) sent(fr *frame) {
	in.mu.Lock()
	defer in.mu.Unlock()
	if k := in.chunks[fr.index]; k != nil && k.writer == fr.w {
		k.reach.advance(fr.w.Location().Version)
		k.reach.sent = max(k.reach.sent, fr.m.Off+fr.m.Len)
	}
}

// mayBeUnsynced reports whether a write to the chunk is unsynced, or still on its way.
func (k *openChunk) mayBeUnsynced() bool { return k.unsynced || k.reach.sent > k.reach.acked }

// appendedTo returns how far the client has written a chunk to which it is about to add a
// successor, or 0 if all that is synced. If a power failure leaves less, the leader cuts off the
// later chunks, so that the file has no gap.
func (in *inode) appendedTo(index int64) (int64, dfs.Version) {
	in.mu.Lock()
	defer in.mu.Unlock()
	k := in.chunks[index]
	if k == nil || !k.mayBeUnsynced() {
		return 0, 0
	}
	return max(k.reach.sent, k.reach.acked), k.reach.version
}

// oweSync records that a sync of a chunk must take the place of appendedTo, because the leader may
// not have used that. The debt outlasts a write that fails, since the program may repeat it.
func (in *inode) oweSync(index int64) {
	in.mu.Lock()
	defer in.mu.Unlock()
	if k := in.chunks[index]; k != nil && k.mayBeUnsynced() {
		k.syncOwed = true
	}
}

// syncOwed makes the writes to the chunks of oweSync durable, with those that are still on their
// way. It leaves the report of a lost write to the next fsync.
func (in *inode) syncOwed(ctx context.Context) error {
	for k := in.firstOwed(); k != nil; k = in.firstOwed() {
		err := k.writer.Drain(ctx)
		if err == nil {
			err = in.t.Chunks.Sync(ctx, k.writer.Location())
		}
		if err != nil && !errors.Is(err, dfserr.ErrNotExist) {
			return err
		}
		in.mu.Lock()
		k.syncOwed = false
		in.mu.Unlock()
	}
	return nil
}

// firstOwed returns the first chunk of oweSync, or nil.
func (in *inode) firstOwed() (first *openChunk) {
	in.mu.Lock()
	defer in.mu.Unlock()
	var at int64
	for index, k := range in.chunks {
		if k.syncOwed && (first == nil || index < at) {
			first, at = k, index
		}
	}
	return first
}
