package client

import (
	"context"
	"errors"

	"dfs/client/chunkio"
	"dfs/client/metacache"
	"dfs/internal/dfs"
	"dfs/internal/dfserr"
	dfsv1 "dfs/proto/dfs/v1"
)

// Every write to a chunk goes through start, so that its client knows how long the files are that
// it alone is writing, and which of its writes may still take effect.

// start sends a mutation of a chunk.
func (f *file) start(ctx context.Context, w *chunkio.Writer, m chunkio.Mutation) (*chunkio.Pending, error) {
	return f.startAfter(ctx, w, m, nil)
}

// guardKey is the key of the Guard that a context has for mutations that are made under it.
type guardKey struct{}

// guardOf returns the Guard of a context, or nil.
func guardOf(ctx context.Context) chunkio.Guard {
	g, _ := ctx.Value(guardKey{}).(chunkio.Guard)
	return g
}

// startAfter is start. Writes on their way behind that overlap it come first; fl is its own flight,
// nil if it is not behind.
func (f *file) startAfter(ctx context.Context, w *chunkio.Writer, m chunkio.Mutation, fl *behindFlight) (*chunkio.Pending, error) {
	base := w.Location().Index * f.chunkSize
	from, to := int64(0), int64(dfs.MaxFileLength)
	if m.Kind == dfsv1.MutationKind_WRITE || m.Kind == dfsv1.MutationKind_ZERO {
		from, to = base+m.Off, base+m.Off+m.Len
	}
	if err := f.c.behind.await(ctx, f.inode, from, to, fl); err != nil {
		m.Data.Free()
		return nil, err
	}
	if m.Guard == nil {
		m.Guard = guardOf(ctx)
	}
	f.flying.Add(1)
	if f.c.tree != nil {
		f.c.tree.BeginWrite(f.inode, mayReach(base, f.chunkSize, &m))
	}
	m.Done = func(res chunkio.Result, err error) {
		how := outcomeOf(err)
		if how == metacache.Unknown {
			f.c.loose.Add(f.inode)
			f.givenUp.writes.Add(1)
		}
		if f.c.tree != nil {
			f.c.tree.EndWrite(f.inode, reached(base, &m, res), how)
		}
		f.flying.Add(-1)
	}
	m.GivenUp = func() { f.givenUp.writes.Add(1) }
	p, err := w.Start(ctx, m)
	if err != nil { // nothing was sent
		if f.c.tree != nil {
			f.c.tree.EndWrite(f.inode, 0, metacache.Refused)
		}
		f.flying.Add(-1)
	}
	return p, err
}

// perform sends a mutation and waits for it.
func (f *file) perform(ctx context.Context, w *chunkio.Writer, m chunkio.Mutation) (chunkio.Result, error) {
	p, err := f.start(ctx, w, m)
	if err != nil {
		return chunkio.Result{}, err
	}
	return p.Wait(ctx)
}

// mayReach returns where the file ends at most for a mutation's sake, of a chunk that begins at
// base.
func mayReach(base, chunkSize int64, m *chunkio.Mutation) int64 {
	switch m.Kind {
	case dfsv1.MutationKind_APPEND:
		return base + chunkSize
	case dfsv1.MutationKind_ZERO:
		return 0
	case dfsv1.MutationKind_TRUNCATE:
		return base + m.Off
	}
	return base + m.Off + m.Len
}

// reached returns where the file ends at least after a mutation.
func reached(base int64, m *chunkio.Mutation, res chunkio.Result) int64 {
	switch m.Kind {
	case dfsv1.MutationKind_APPEND:
		return base + res.Off + m.Len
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

// looseMax bounds the files whose tails a client does not settle itself when it does not cache.
const looseMax = 1 << 14
