package files

import (
	"context"
	"errors"

	"google.golang.org/grpc/mem"

	"dfs/client/internal/pending"
	"dfs/internal/dfs"
	"dfs/internal/dfserr"
	dfsv1 "dfs/proto/dfs/v1"
)

// This file writes inline files, and moves them to chunks when they grow.

// writeInlineAt writes to the inode if the file is inline and stays small enough. Otherwise it
// makes sure that the file is stored in chunks, and returns false.
func (f *File) writeInlineAt(ctx context.Context, p []byte, off int64) (done bool, err error) {
	if !f.isInline() {
		return false, nil
	}
	if off+int64(len(p)) <= dfs.InlineMax {
		if _, err := f.writeInline(ctx, p, off, false); !leavesInode(err) {
			return err == nil, err
		}
	}
	return false, f.leaveInode(ctx, off/f.chunkSize)
}

// leavesInode reports whether an inline write was refused because the file has, or needs, chunks.
func leavesInode(err error) bool {
	return errors.Is(err, dfserr.ErrInlineMoved) || errors.Is(err, dfserr.ErrFileTooLarge)
}

// writeInline writes to the inode, at the end of the file if appends is set, and returns the
// offset.
func (f *File) writeInline(ctx context.Context, p []byte, off int64, appends bool) (int64, error) {
	if off, ok := f.pending.WriteInline(ctx, f.Caller, p, off, appends); ok {
		return off, nil
	}
	var reply *dfsv1.WriteInlineReply
	_, err := f.byInode(f.t.changing(ctx, f.id), false,
		func(ctx context.Context, m dfsv1.MasterClient, h *dfsv1.MutationHeader) (_ pending.Reply, err error) {
			reply, err = m.WriteInline(ctx, &dfsv1.WriteInlineRequest{Header: h, Inode: uint64(f.id), Offset: off, Data: p, Append: appends})
			return reply, err
		})
	return reply.GetOffset(), err
}

// keepBytes caches a file's inline bytes, if the client has leases by which to validate them.
func (f *File) keepBytes(a *dfsv1.Attr, data []byte) {
	if f.t.Caches && a.GetInline() {
		f.pending.KeepBytes(dfs.Index(a.GetVersion()), data)
	}
}

// lockInline is lockGrow for moving an inline file to chunks. release is nil if the file is no
// longer inline.
func (f *File) lockInline(ctx context.Context) (release func(), err error) {
	if release, err = f.lockGrow(ctx); err == nil && !f.isInline() {
		release()
		return nil, nil
	}
	return release, err
}

// leaveInode moves the file's content to chunks, for a write to the chunk at an index. The leader
// adds the first chunk too if there are inline bytes. Otherwise that chunk must stay a hole: no
// sync covers an unwritten chunk, so it would count as lost after a power failure.
func (f *File) leaveInode(ctx context.Context, index int64) error {
	for {
		release, err := f.lockInline(ctx)
		if release == nil {
			return err
		}
		var m *pending.Move
		if index == 0 {
			m = f.pending.Move(f.wantsWriteBack.Load(), nil, 0)
		}
		if m == nil {
			_, err = f.addChunk(ctx, index)
			release()
			return err
		}
		// The move must continue even if the caller gives up, because it may carry inline writes
		// that have already returned.
		done := make(chan struct{})
		f.t.Tasks.Go(func() { f.move(m, func() { release(); close(done) }) })
		select {
		case <-done:
		case <-ctx.Done():
			return ctx.Err()
		}
	}
}

// move waits until the file and its first chunk are created, and writes the inline bytes to the
// chunk. If the leader allocated no chunk, bytes that fit go to the inode after all. move calls
// moved once the file's layout is known. By then the bytes are in flight, like any write-back.
func (f *File) move(m *pending.Move, moved func()) {
	ctx, cancel := f.t.Tasks.Op(f.t.Tasks.Life)
	defer cancel()
	waited := f.t.Boot.Now()
	chunk, err := m.Chunk(ctx)
	if chunk != nil {
		f.learnLimit(m.Limit)
	}
	f.gotChunk(waited, 0, chunk, 1)
	if m.HeldWrite == nil {
		moved()
		return
	}
	stays := chunk == nil && len(m.Held) <= dfs.InlineMax
	if err == nil && stays {
		_, err = f.writeInline(ctx, m.Held, 0, false)
	} else if err == nil && m.Superseded() {
		err = dfserr.Errorf(dfserr.ErrStaleVersion, "the leader has created inode %d from intents", f.id)
	} else if err == nil && chunk == nil {
		_, err = f.addChunk(ctx, 0)
	}
	if stays || err != nil {
		m.HeldWrite.Finish(err)
		moved()
		return
	}
	f.mu.Lock()
	w := f.writerLocked(0)
	f.writtenLocked()
	f.mu.Unlock()
	fr := newFrame(w, 0, 0, m.Held)
	m.UseFileDelegation() // Without one, the delegation on the directory guards the write.
	fr.write, fr.waits, fr.m.Guard = m.HeldWrite, context.Background(), m.HeldWrite
	err = f.send(ctx, fr, mem.SliceBuffer(m.Held))
	moved()
	if err != nil {
		m.HeldWrite.Finish(err)
		return
	}
	f.finish(fr, m.Held)
}

// Small files that are written at once (docs/design/delegations.md). The write returns while the
// file is still being created, together with its chunk, and the client sends the bytes afterwards.
// Close waits until the replicas have them, or until the masters do (witnessedclose.go).

// wholeFile is a new small file whose bytes are waiting for their chunk. inode.mu guards it.
type wholeFile struct {
	*pending.Move
	changes uint64 // the value of inode.changes if no other write has intervened
}

// writeWhole buffers a write by which a new file outgrows its inode, or a write that continues such
// a one. It reports whether it did; the bytes are then in flight.
func (f *File) writeWhole(ctx context.Context, p []byte, off int64) bool {
	if end := off + int64(len(p)); end <= dfs.InlineMax || end > dfs.SmallMax {
		return false
	}
	if !f.isInline() {
		return f.extendWhole(p, off)
	}
	release, _ := f.lockInline(ctx) // the ordinary path reports the same error
	if release == nil {
		return false
	}
	m := f.pending.Move(true, p, off)
	if m == nil {
		release()
		return false
	}
	f.mu.Lock()
	f.inline, f.known = false, 1
	f.writtenLocked()
	f.whole = &wholeFile{Move: m, changes: f.changes + 1} // writeSpan adds one when this write ends
	f.mu.Unlock()
	f.t.Tasks.Go(func() {
		f.move(m, release)
		f.mu.Lock()
		defer f.mu.Unlock()
		f.whole = nil
	})
	return true
}

// extendWhole appends to the bytes that wait for their chunk, unless another write has intervened.
func (f *File) extendWhole(p []byte, off int64) bool {
	f.mu.Lock()
	w := f.whole
	next := w != nil && w.changes == f.changes-1 // writeSpan added one when this write began
	f.mu.Unlock()
	if !next || !w.Extend(p, off) {
		return false
	}
	f.mu.Lock()
	defer f.mu.Unlock()
	w.changes += 2
	return true
}
