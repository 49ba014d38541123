package files

import (
	"cmp"
	"context"
	"errors"

	"dfs/client/internal/chunkio"
	"dfs/client/internal/locks"
	"dfs/client/internal/masters"
	"dfs/client/internal/pending"
	"dfs/internal/dfs"
	"dfs/internal/dfserr"
)

// WriteAt writes a range that the caller has validated, and returns when every replica has all of
// it. Errors are sticky on the handle, except for a quota's. After an error, the first n bytes are
// known to be written.
func (f *File) WriteAt(ctx context.Context, p []byte, off int64) (n int, err error) {
	n, err = f.write(ctx, p, off, false)
	return n, f.AwaitInline(ctx, err)
}

// WriteBack is WriteAt, except that it may return while p is still in flight.
func (f *File) WriteBack(ctx context.Context, p []byte, off int64) (int, error) {
	if !f.t.Caches || !f.writes {
		return f.WriteAt(ctx, p, off)
	}
	f.wantsWriteBack.Store(true)
	return f.write(ctx, p, off, true)
}

// AwaitInline returns err if it is not nil. Otherwise it waits until the file's inline writes are
// committed.
func (f *File) AwaitInline(ctx context.Context, err error) error {
	if err != nil || !f.t.Caches {
		return err
	}
	return f.Await(ctx, masters.Committed)
}

func (f *File) write(ctx context.Context, p []byte, off int64, writeBack bool) (n int, err error) {
	if len(p) == 0 {
		return 0, nil
	}
	err = f.change(ctx, func(ctx context.Context) (err error) {
		n, err = f.writeSpan(ctx, p, off, writeBack)
		return err
	})
	return n, f.writeFailed(ctx, err)
}

// writeSpan writes to the inode or to chunks, wherever the bytes belong.
func (f *File) writeSpan(ctx context.Context, p []byte, off int64, writeBack bool) (n int, err error) {
	f.outdated()
	defer f.outdated()
	f.t.Contents.Writing(f.id, f, off)
	done := writeBack && f.writeWhole(ctx, p, off)
	if !done {
		done, err = f.writeInlineAt(ctx, p, off)
	}
	switch {
	case done:
		n = len(p)
	case err != nil:
	case writeBack:
		n, err = f.writeBackChunks(ctx, p, off)
	default:
		n, err = f.writeChunks(ctx, p, off)
	}
	if err != nil {
		f.t.Contents.Drop(f.id)
		return n, err
	}
	f.t.Contents.Wrote(f.id, f, off, p)
	return n, nil
}

// writeChunks writes a range to chunks with pipelined frames, and waits for all of them.
func (f *File) writeChunks(ctx context.Context, p []byte, off int64) (n int, err error) {
	for more := 0; n < len(p) && err == nil; n += more {
		more, err = f.writeUpToLimit(ctx, p[n:], off+int64(n))
	}
	return n, err
}

// frameFrom returns how many bytes of a write must be within the limit before its part q is sent.
// That is a frame's worth, so that a quota refuses a short write as a whole.
func frameFrom(p []byte, q part) int64 { return min(int64(len(p))-q.at, dfs.FrameSize) }

// writeUpToLimit is writeChunks for as much of the range as one limit admits.
func (f *File) writeUpToLimit(ctx context.Context, p []byte, off int64) (int, error) {
	var frames []*frame
	var failed error
	parts := f.split(p, off, dfs.FrameSize)
	for i, q := range parts {
		var w *chunkio.Writer
		if w, failed = f.writer(ctx, q.index); failed == nil && i == 0 {
			failed = f.admit(ctx, off, frameFrom(p, q))
		}
		if failed != nil || i > 0 && !f.admits(off+q.at+frameFrom(p, q), false) {
			break
		}
		data := f.copied(q.dst)
		fr := newFrame(w, q.index, q.off, data.ReadOnlyData())
		fr.m.Sync, fr.m.Awaited = f.toSync(), len(p) <= chunkio.OverlapBytes
		if failed = f.send(ctx, fr, data); failed != nil {
			break
		}
		frames = append(frames, fr)
	}
	good := int64(0)
	for i, fr := range frames {
		err := f.follow(ctx, fr, parts[i].dst)
		if failed = cmp.Or(failed, err); err == nil && good == parts[i].at {
			good += fr.m.Len
		}
	}
	return int(good), failed
}

// writeBackChunks is writeChunks with write-back, for as long as that is permitted.
func (f *File) writeBackChunks(ctx context.Context, p []byte, off int64) (int, error) {
	if index := off / f.chunkSize; f.knownWriter(index) != nil && f.pending.DueToAsk() { // without a Writer, locating the chunk asks for it
		if _, err := f.chunksToWrite(ctx, index); err != nil {
			return 0, err
		}
	}
	for _, q := range f.split(p, off, dfs.FrameSize) {
		w, err := f.writer(ctx, q.index)
		if err == nil {
			err = f.admit(ctx, off+q.at, frameFrom(p, q))
		}
		if err != nil {
			return int(q.at), err
		}
		sent, awaited, err := f.sendWriteBack(ctx, w, q)
		if awaited != nil {
			err = awaited.Outcome(ctx)
		}
		if err != nil {
			return int(q.at), err
		}
		if !sent {
			n, err := f.writeChunks(ctx, p[q.at:], off+q.at)
			return int(q.at) + n, err
		}
	}
	return len(p), nil
}

// sendWriteBack sends one part of a write, if write-back is permitted. After an error, nothing was
// sent. If the delegation is not confirmed after the send, it returns the Write as awaited.
// Retries of that write stop when ctx ends, or, if ctx is canceled (the variable), when the client
// closes.
func (f *File) sendWriteBack(ctx context.Context, w *chunkio.Writer, q part) (sent bool, awaited *pending.Write, err error) {
	from := q.index*f.chunkSize + q.off
	write, err := f.pending.Begin(ctx, from, from+int64(len(q.dst)), f.t.Chunks.WriteWindow())
	if write == nil {
		return false, nil, err
	}
	data := f.copied(q.dst)
	fr := newFrame(w, q.index, q.off, data.ReadOnlyData())
	fr.write, fr.m.Gather = write, true
	data.Ref() // kept in case the frame must be resent to another chunk
	if err := f.send(ctx, fr, data); err != nil {
		data.Free()
		write.Finish(nil) // it was never sent
		return false, nil, err
	}
	fr.p.Guard(write)
	if write.Accept() {
		fr.waits, fr.m.Guard = context.Background(), write // the Writer's own timeout ends the wait
		f.mu.Lock()
		f.writtenLocked()
		f.mu.Unlock()
	} else {
		awaited, fr.waits, fr.m.Guard = write, ctx, locks.Guard(ctx)
		if ctx == canceled {
			fr.waits = f.t.Tasks.Life
		}
		fr.p.Hurry()
		fr.p.Guard(fr.m.Guard)
	}
	f.t.Tasks.Go(func() {
		defer data.Free()
		f.finish(fr, data.ReadOnlyData())
	})
	return true, awaited, nil
}

// finish waits for a write-back frame, and ends its Write.
func (f *File) finish(fr *frame, data []byte) {
	ctx, cancel := f.t.Tasks.Op(f.t.Tasks.Life)
	defer cancel()
	err := f.follow(ctx, fr, data)
	f.outdated()
	if errors.Is(err, dfserr.ErrUnsyncedLost) && f.Loss() != nil { // The write joins a known loss, which spares later handles.
		if !f.predatesRestore() { // After a restore, all new handles work.
			f.t.losses.add(f.id, []Program{f.writingFor()}, bySync)
		}
		err = nil
	}
	fr.write.Finish(err)
}

// canceled is a context that has already ended. It makes a call fail instead of blocking.
var canceled = func() context.Context {
	ctx, cancel := context.WithCancel(context.Background())
	cancel()
	return ctx
}()

// WriteNow is a non-blocking WriteBack of at most one frame. If it might block, it writes nothing
// and returns false. A non-nil outcome means that the write was sent but must be awaited after all,
// which the caller does by calling outcome.
func (f *File) WriteNow(p []byte, off int64) (taken bool, outcome func(context.Context) error) {
	index, end := off/f.chunkSize, off+int64(len(p))
	f.mu.Lock()
	inline, w := f.inline, f.writerLocked(index)
	if w != nil && !f.admitsLocked(end, false) {
		w = nil
	}
	f.mu.Unlock()
	if !f.t.Caches || !f.isWriter() {
		return false, nil
	}
	fitsInode := inline && end <= dfs.InlineMax
	fitsOpenChunk := !inline && w != nil && (end-1)/f.chunkSize == index && !f.pending.DueToAsk()
	if !fitsInode && !fitsOpenChunk {
		return false, nil
	}
	f.changing.Add(1)
	defer f.changing.Add(-1)
	if !f.Locks.None() || f.pending.TimeSet() || f.witnessedClose() != nil { // a write under locks must be bound to the session
		return false, nil
	}
	if f.t.MayHaveLost(f.id) {
		return false, nil
	}
	f.wantsWriteBack.Store(true)
	f.wrote.Store(true)
	f.outdated()
	defer f.outdated()
	f.t.Contents.Writing(f.id, f, off)
	var awaited *pending.Write
	if inline {
		_, taken = f.pending.WriteInline(canceled, f.Caller, p, off, false)
	} else {
		taken, awaited, _ = f.sendWriteBack(canceled, w, part{index: index, off: off - index*f.chunkSize, dst: p}) // WriteBack reports the same error
	}
	if awaited != nil {
		f.t.Contents.Drop(f.id)
		return true, func(ctx context.Context) error { return f.Failed(ctx, cmp.Or(awaited.Outcome(ctx), f.Confirm(ctx))) }
	}
	if taken {
		f.t.Contents.Wrote(f.id, f, off, p)
	}
	return taken, nil
}
