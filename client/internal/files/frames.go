package files

import (
	"cmp"
	"context"
	"errors"

	"google.golang.org/grpc/mem"

	"dfs/client/internal/chunkio"
	"dfs/client/internal/locks"
	"dfs/client/internal/metacache"
	"dfs/client/internal/pending"
	"dfs/internal/dfs"
	"dfs/internal/dfserr"
	dfsv1 "dfs/proto/dfs/v1"
)

// Every chunk mutation goes through start, so that the client can track the lengths of files of
// which it is the sole writer, and which of its writes are in doubt.

// start sends a chunk mutation, and takes over a reference to its data. It first waits for
// overlapping write-back writes. own is the mutation's Write, or nil without write-back.
func (f *File) start(ctx context.Context, w *chunkio.Writer, m chunkio.Mutation, own *pending.Write) (*chunkio.Pending, error) {
	l := w.Location()
	base, tree := l.Index*f.chunkSize, f.t.Tree
	from, to := int64(0), int64(dfs.MaxFileLength)
	if m.Kind == dfsv1.MutationKind_WRITE || m.Kind == dfsv1.MutationKind_ZERO {
		from, to = base+m.Off, base+m.Off+m.Len
	}
	if err := f.pending.Order(ctx, from, to, own); err != nil {
		m.Data.Free()
		return nil, err
	}
	if m.Guard == nil {
		m.Guard = locks.Guard(ctx)
	}
	m.Follows = earlierWrites{f}
	f.inFlight.Add(1)
	tree.BeginWrite(f.id, reached(base, &m, f.chunkSize-m.Len))
	risky, by := riskyWrite{index: l.Index, chunk: l.Chunk, checked: f.t.Masters.PowerFailedAt()}, f.writingFor()
	m.Done = func(res chunkio.Result, err error) {
		if err == nil && !res.Synced {
			risky.last, risky.from = res.Ack, base+res.Off
			f.t.risked(f.id, risky, by)
		}
		how := outcomeOf(err)
		if how == metacache.Unknown {
			f.abandoned.Write()
		}
		tree.EndWrite(f.id, reached(base, &m, res.Off), how)
		f.inFlight.Add(-1)
	}
	m.OnAbandon = f.abandoned.Write
	p, err := w.Start(ctx, m)
	if err != nil { // nothing was sent
		tree.EndWrite(f.id, 0, metacache.Refused)
		f.inFlight.Add(-1)
	} else if own != nil {
		own.Sent(p)
	}
	return p, err
}

// perform sends a mutation and waits for it.
func (f *File) perform(ctx context.Context, w *chunkio.Writer, m chunkio.Mutation) (chunkio.Result, error) {
	p, err := f.start(ctx, w, m, nil)
	if err != nil {
		return chunkio.Result{}, err
	}
	return f.wait(ctx, p)
}

// wait returns the outcome of a mutation, or abandons it when ctx ends.
func (f *File) wait(ctx context.Context, p *chunkio.Pending) (chunkio.Result, error) {
	res, err := p.Wait(ctx)
	if err != nil && ctx.Err() != nil {
		f.gaveUp()
	}
	return res, err
}

// gaveUp records that no caller will pass a mutation's acknowledgement to acked. The mutation may
// succeed all the same, so only the leader can find the file's length.
func (f *File) gaveUp() {
	f.t.Tree.Doubt(f.id)
	f.mu.Lock()
	defer f.mu.Unlock()
	f.writtenLocked()
}

// reached returns the file's minimum length after a mutation of the chunk that starts at base. For
// an append, appended is its offset in the chunk.
func reached(base int64, m *chunkio.Mutation, appended int64) int64 {
	switch m.Kind {
	case dfsv1.MutationKind_APPEND:
		return base + appended + m.Len
	case dfsv1.MutationKind_ZERO:
		return 0
	case dfsv1.MutationKind_TRUNCATE:
		return base + m.Off
	}
	return base + m.Off + m.Len
}

func outcomeOf(err error) metacache.Outcome {
	switch {
	case err == nil:
		return metacache.Done
	case errors.Is(err, dfserr.ErrNotExist), errors.Is(err, dfserr.ErrChunkFull), errors.Is(err, dfserr.ErrNotTail):
		return metacache.Refused
	}
	return metacache.Unknown
}

// frame is a write of up to FrameSize bytes to one chunk.
type frame struct {
	index int64
	m     chunkio.Mutation // without Data
	write *pending.Write   // nil without write-back
	waits context.Context  // bounds the wait for a write-back frame
	w     *chunkio.Writer
	p     *chunkio.Pending
}

// newFrame returns a frame that writes data at off in the chunk at index.
func newFrame(w *chunkio.Writer, index, off int64, data []byte) *frame {
	return &frame{index: index, w: w, m: chunkio.Mutation{Kind: dfsv1.MutationKind_WRITE, Off: off, Len: int64(len(data)), CRCs: dfs.BlockCRCs(off, data)}}
}

// copied copies p into a pooled buffer.
func (f *File) copied(p []byte) mem.Buffer {
	buf := f.t.buffers.Get(len(p))
	copy(*buf, p)
	return f.t.buffers.Own(buf)
}

// send sends a frame, and takes over a reference to its data.
func (f *File) send(ctx context.Context, fr *frame, data mem.Buffer) (err error) {
	m := fr.m
	m.Data = mem.BufferSlice{data}
	if fr.p, err = f.start(ctx, fr.w, m, fr.write); err == nil {
		f.sent(fr)
	}
	return err
}

// vanishedTries bounds the retries of a write whose chunk is removed by concurrent truncations.
const vanishedTries = 16

// follow waits for a frame. If the wait ends early, the frame is not resent. If a truncation has
// removed the chunk, follow writes the data to the chunk that replaces it.
func (f *File) follow(ctx context.Context, fr *frame, data []byte) error {
	for range vanishedTries {
		res, err := f.wait(cmp.Or(fr.waits, ctx), fr.p)
		if err == nil {
			f.acked(fr.index, fr.w, fr.m.Off+fr.m.Len, res)
			return nil
		}
		if !errors.Is(err, dfserr.ErrNotExist) || fr.write.Witnessed() { // the leader's new chunk has the data
			return err
		}
		f.forget(fr.index, fr.w)
		if fr.w, err = f.writer(ctx, fr.index); err == nil {
			err = f.send(ctx, fr, f.copied(data))
		}
		if err != nil {
			return err
		}
	}
	return dfserr.Errorf(dfserr.ErrBusy, "chunk %d of the file keeps being truncated", fr.index)
}
