package client

import (
	"context"
	"time"

	"dfs/internal/dfs"
	dfsv1 "dfs/proto/dfs/v1"
)

// Small files that are written at once (docs/adr/0044-intents.md). The write returns while the file
// is still being made, together with its chunk, and its bytes are carried there by themselves. If
// the file is closed before they have arrived, the master gets a copy of them as an intent.

// wholeFile is a new file whose bytes are on their way; openInode.mu guards it.
type wholeFile struct {
	data    []byte
	maker   *nameChange
	changes uint64 // openInode.changes when nothing else has been written
	left    bool   // the master has a copy
}

// wholeRoom is for how long the chunkservers are taken to have room after the master has said so:
// nobody would hear of it that they had none.
const wholeRoom = 2 * time.Second

// writeWhole takes a write by which a new file outgrows its inode, and reports whether it has: if
// so, the bytes are on their way.
func (f *file) writeWhole(ctx context.Context, p []byte, off int64) bool {
	if off+int64(len(p)) > dfs.SmallMax || !f.c.behind.roomy(dfs.SmallMax) {
		return false
	}
	release, _ := f.lockInline(ctx) // the ordinary way meets the same error
	if release == nil {
		return false
	}
	stream, asked := f.c.behind.ask(f)
	made := f.c.names.wantChunk(f, stream != 0, p, off)
	if made == nil {
		asked(0)
		release()
		return false
	}
	made.whole = true
	size := int64(len(made.held))
	f.c.tree.Revise(f.inode, func(a *Attr) { a.Inline, a.Chunks, a.tailOpen = false, 1, true })
	f.c.tree.Accepted(f.inode, size)
	f.mu.Lock()
	f.inline, f.known = false, 1
	f.writtenLocked()
	f.whole = &wholeFile{data: made.held, maker: made.ch, changes: f.changes + 1} // this write ends with one
	f.mu.Unlock()
	f.c.wg.Go(func() {
		f.moveToChunk(made, asked, release)
		f.mu.Lock()
		defer f.mu.Unlock()
		f.whole = nil
	})
	return true
}

// roomy reports whether n more bytes can be under way, and the chunkservers are known to have room
// for them.
func (t *behindTable) roomy(n int64) bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	now := time.Now()
	return t.bytes+n <= behindMax && now.Sub(t.roomAt) < wholeRoom && !now.Before(t.fullTo)
}

// leaveWhole returns whether the master has just got a copy of all that the file holds, which is on
// its way; before says that it has had one already.
func (f *file) leaveWhole(ctx context.Context) (left, before bool) {
	f.mu.Lock()
	w := f.whole
	if w == nil || w.left || w.changes != f.changes || f.err != nil {
		f.mu.Unlock()
		return false, w != nil && w.left
	}
	w.left = true // or about to be: only one close in a row is answered by that
	f.mu.Unlock()
	return f.c.names.leaveWhole(ctx, w.maker.seq, &dfsv1.FileContent{Inode: uint64(f.inode), Data: w.data}), false
}
