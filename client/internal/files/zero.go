package files

import (
	"context"
	"errors"

	"dfs/client/internal/chunkio"
	"dfs/internal/dfs"
	"dfs/internal/dfserr"
	"dfs/internal/namespace"
	dfsv1 "dfs/proto/dfs/v1"
)

// Zero makes n bytes at off read as zero, as far as they lie within the file.
func (f *File) Zero(ctx context.Context, off, n int64) error {
	f.Changed()
	defer f.Changed()
	err := f.change(ctx, func(ctx context.Context) error { return f.zero(ctx, off, n) })
	if errors.Is(err, errAppendOnly) {
		return err // nothing has changed, and the handle may still append
	}
	return f.Failed(ctx, err)
}

var errAppendOnly = dfserr.Errorf(dfserr.ErrNotPermitted, "the file is append-only")

func (f *File) zero(ctx context.Context, off, n int64) error {
	for range vanishedTries {
		a, err := f.t.Stat(ctx, &dfsv1.GetAttrRequest{Ref: f.ref(), IgnoresTime: true})
		if err != nil {
			return err
		}
		if namespace.Flags(a.GetFlags())&namespace.AppendOnly != 0 {
			return errAppendOnly
		}
		end := min(off+n, a.GetLength())
		if off >= end {
			return nil
		}
		if !a.GetInline() {
			return f.zeroChunks(ctx, off, end)
		}
		// Beyond InlineMax an inline file has nothing but zeros.
		if end = min(end, dfs.InlineMax); off >= end {
			return nil
		}
		_, err = f.writeInline(ctx, make([]byte, end-off), off, false)
		if err == nil || !leavesInode(err) {
			return err
		}
	}
	return dfserr.Errorf(dfserr.ErrBusy, "the file's layout keeps changing during the operation")
}

// zeroChunks clears from off to end in the chunks that exist there.
func (f *File) zeroChunks(ctx context.Context, off, end int64) error {
	for off < end {
		first := off / f.chunkSize
		reply, err := f.askToWrite(ctx, &dfsv1.GetChunksRequest{First: first, Count: ChunksPage})
		if err != nil {
			return err
		}
		for _, k := range reply.GetChunks() {
			index := k.GetIndex()
			from, to := max(off, index*f.chunkSize), min(end, (index+1)*f.chunkSize)
			if from >= to {
				continue
			}
			w := f.keepWriter(index, k)
			res, err := f.perform(ctx, w, chunkio.Mutation{Kind: dfsv1.MutationKind_ZERO, Off: from - index*f.chunkSize, Len: to - from})
			switch {
			case errors.Is(err, dfserr.ErrNotExist):
				f.forget(index, w) // removed by a truncation, so it reads as zeros anyway
			case err != nil:
				return err
			default:
				f.zeroed(index, w, res)
			}
		}
		off = (first + ChunksPage) * f.chunkSize
	}
	return nil
}

// zeroed records an acknowledged ZERO, which, unlike other mutations, says nothing about the
// length.
func (f *File) zeroed(index int64, w *chunkio.Writer, res chunkio.Result) {
	f.mu.Lock()
	defer f.mu.Unlock()
	if !f.predatesRestore() { // as in acked
		f.ackedLocked(index, w, res)
	}
}
