package files

import (
	"cmp"
	"context"
	"errors"
	"maps"
	"math"

	"dfs/client/internal/masters"
	"dfs/client/internal/metacache"
	"dfs/client/internal/pending"
	"dfs/internal/dfs"
	"dfs/internal/dfserr"
	dfsv1 "dfs/proto/dfs/v1"
)

// changing returns a context for an RPC that changes a file's bytes. If the RPC is abandoned, it is
// recorded for fencing.
func (t *Table) changing(ctx context.Context, id dfs.InodeID) context.Context {
	return masters.OnAbandon(ctx, func(call masters.Abandoned) {
		if in, ok := t.Pending.UserOf(id).(*inode); ok {
			in.abandoned.Call(call)
		}
	})
}

// Truncate sets the length of the file. It first waits for the writes in flight.
func (f *File) Truncate(ctx context.Context, size int64) error {
	if err := f.completeOpen(ctx); err != nil { // before grow, which the writes that it waits for may need
		return err
	}
	if err := f.t.catchUp(ctx); err != nil {
		return err
	}
	if err := f.Await(ctx, masters.Logged); err != nil {
		return err
	}
	if size > 0 { // A file that is emptied has nothing to lose.
		if err := f.confirmKnown(); err != nil {
			return err
		}
	}
	release, err := f.lockGrow(ctx)
	if err != nil {
		return err
	}
	defer release()
	err = f.underLocks(ctx, func(ctx context.Context) error {
		f.Changed()
		defer f.Changed()
		done := f.beginTruncate(size)
		err := f.t.TruncatePath(f.t.changing(ctx, f.id), f.Caller, masters.Committed, &dfsv1.TruncateRequest{
			Ref: f.ref(), Length: size, HandleInode: uint64(f.id),
		})
		done(err)
		return err
	})
	if errors.Is(err, dfserr.ErrLocksLost) {
		return f.Failed(ctx, err)
	}
	return err
}

// TruncatePath waits for barrier p on the file that r names, and then truncates it.
func (t *Table) TruncatePath(ctx context.Context, who *dfsv1.Caller, p masters.Barrier, r *dfsv1.TruncateRequest) error {
	if err := t.Pending.AwaitFile(ctx, p, cmp.Or(who, t.Caller), r.GetRef()); err != nil {
		return err
	}
	var reply *dfsv1.AttrReply
	truncated := t.BeginTruncation()
	err := t.Pending.ByPath(ctx, who, masters.Committed, func(ctx context.Context, m dfsv1.MasterClient, h *dfsv1.MutationHeader) (err error) {
		r.Header = h
		reply, err = m.Truncate(ctx, r)
		return err
	})
	if a := reply.GetAttr(); err == nil {
		t.located.InvalidateFrom(dfs.InodeID(a.GetInode()), r.GetLength()/cmp.Or(a.GetChunkSize(), math.MaxInt64))
		truncated(dfs.InodeID(a.GetInode()), r.GetLength())
	}
	return err
}

// TruncateInode sets the length of a file given by inode, on behalf of who.
func (t *Table) TruncateInode(ctx context.Context, who *dfsv1.Caller, r *dfsv1.TruncateRequest) (metacache.Attr, error) {
	id := dfs.InodeID(r.GetRef().GetInode())
	if err := t.Pending.Await(ctx, masters.Replicated, id); err != nil {
		return metacache.Attr{}, err
	}
	truncated := t.BeginTruncation()
	if r.GetHandleInode() != 0 && !r.GetGrow() {
		if a, ok := t.Pending.KeepLength(ctx, who, id, r.GetLength()); ok {
			truncated(id, r.GetLength())
			return a, nil
		}
	}
	t.Contents.Drop(id)
	done := func(error) {}
	if in, ok := t.Pending.UserOf(id).(*inode); ok && !r.GetGrow() {
		done = in.beginTruncate(r.GetLength())
	}
	a, err := t.Pending.ByInode(t.changing(ctx, id), who, id, false,
		func(ctx context.Context, m dfsv1.MasterClient, h *dfsv1.MutationHeader) (pending.Reply, error) {
			r.Header = h
			return m.Truncate(ctx, r)
		})
	t.Forget(id)
	if err == nil && !r.GetGrow() {
		done(nil)
		truncated(id, r.GetLength())
	}
	return a, err
}

// beginTruncate announces a truncation by this client. The caller passes its result to done.
func (in *inode) beginTruncate(size int64) (done func(error)) {
	in.mu.Lock()
	defer in.mu.Unlock()
	begun, truncated := in.changes, func() {}
	if k := in.chunks[size/in.chunkSize]; k != nil {
		truncated = k.writer.BeginTruncate(size % in.chunkSize)
	}
	return func(err error) {
		in.truncated(size, begun)
		if err == nil {
			truncated()
		}
	}
}

// truncated drops the state beyond the new length. begun is the value of changes before the
// truncation.
func (in *inode) truncated(size int64, begun uint64) {
	in.mu.Lock()
	defer in.mu.Unlock()
	maps.DeleteFunc(in.chunks, func(i int64, _ *openChunk) bool { return i*in.chunkSize >= size })
	in.tail = -1
	in.limit.truncated(size)
	in.t.quotas.shrink(&in.share, size)
	in.known = min(in.known, (size+in.chunkSize-1)/in.chunkSize)
	if in.maxWritten.off > size && in.changes == begun { // otherwise it may belong to a write after the truncation
		in.maxWritten = written{}
	}
}
