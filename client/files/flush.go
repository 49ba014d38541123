package files

import (
	"context"
	"errors"
	"maps"
	"sync"
	"sync/atomic"

	"golang.org/x/sync/errgroup"

	"dfs/client/masters"
	"dfs/internal/dfs"
	"dfs/internal/dfserr"
	dfsv1 "dfs/proto/dfs/v1"
)

// unflushed is the set of files, open or closed, whose chunks the client has written since its last
// Flush. Their permits are pinned.
type unflushed struct {
	running chan struct{} // held by the flush in progress
	round   atomic.Uint64 // grows when a flush takes files; written under mu

	mu    sync.Mutex
	files map[dfs.InodeID]struct{} // guarded by mu
}

// flushAfter bounds the set: after this many more files, the client flushes in the background.
const flushAfter = 1 << 16

// markUnflushedLocked records that a chunk write was acknowledged but not synced.
func (in *inode) markUnflushedLocked() {
	t, u := in.t, &in.t.unflushed
	if in.flushRound == u.round.Load() {
		return
	}
	u.mu.Lock()
	defer u.mu.Unlock()
	in.flushRound = u.round.Load()
	if _, ok := u.files[in.id]; ok {
		return
	}
	u.files[in.id] = struct{}{}
	t.Masters.Permits.Keep(in.id)
	if len(u.files)%flushAfter == 0 {
		t.Tasks.Go(func() { _ = t.flush(t.Tasks.Life, false) }) // failed files stay for the next flush
	}
}

// Flush returns when all that this client has written is on stable storage.
func (t *Table) Flush(ctx context.Context) error {
	if err := t.Pending.Await(ctx, masters.Flushed); err != nil {
		return err
	}
	return t.flush(ctx, true)
}

// flush syncs the unflushed files. awaited means that a caller waits for it, and gets its error.
func (t *Table) flush(ctx context.Context, awaited bool) error {
	u := &t.unflushed
	select {
	case u.running <- struct{}{}:
		defer func() { <-u.running }()
	case <-ctx.Done():
		return ctx.Err()
	}
	u.mu.Lock()
	files := u.files
	u.files = map[dfs.InodeID]struct{}{}
	u.round.Add(1)
	u.mu.Unlock()
	var g errgroup.Group
	var refused error // guarded by u.mu
	if g.SetLimit(1); awaited {
		g.SetLimit(syncsAtOnce)
	}
	for id := range maps.Keys(files) {
		g.Go(func() error {
			since := t.atRisk.take(id)
			err := t.syncChunks(ctx, id, since)
			lost := errors.Is(err, dfserr.ErrUnsyncedLost) && awaited
			if in, open := t.Pending.UserOf(id).(*inode); open && lost {
				in.lostUnsynced(err)
			} else if lost { // The caller may not be the writer.
				t.flushedLosses.add(id, since)
			}
			u.mu.Lock()
			defer u.mu.Unlock()
			if noLongerPermitted(err) || lost { // Another attempt would fail too.
				refused, err = err, nil
			}
			if err != nil {
				t.atRisk.add(id, since)
			}
			if _, listed := u.files[id]; err == nil || listed {
				t.Masters.Permits.Drop(id)
			} else {
				u.files[id] = struct{}{}
			}
			return err
		})
	}
	if err := g.Wait(); err != nil {
		return err
	}
	return refused
}

// noLongerPermitted reports whether a sync has failed because the file has changed its owner or
// mode, so that a limited client may not learn its chunks any more.
func noLongerPermitted(err error) bool {
	return errors.Is(err, dfserr.ErrPermission) || errors.Is(err, dfserr.ErrNoPermit)
}

// syncChunks makes the chunks of a file durable, unless it has been removed.
func (t *Table) syncChunks(ctx context.Context, id dfs.InodeID, since uint64) error {
	var g errgroup.Group
	g.SetLimit(syncsAtOnce)
	err := t.eachUnsynced(ctx, id, since, func(k *dfsv1.ChunkConfig) {
		g.Go(func() error { return unlessGone(t.Chunks.Sync(ctx, locationOf(k))) })
	})
	return errors.Join(unlessGone(err), g.Wait())
}

// unlessGone returns err, or nil if err means that a file or chunk was removed.
func unlessGone(err error) error {
	if dfserr.IsGone(err) {
		return nil
	}
	return err
}
