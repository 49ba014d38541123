package files

import (
	"cmp"
	"context"
	"errors"
	"sync/atomic"

	"golang.org/x/sync/errgroup"

	"dfs/client/internal/masters"
	"dfs/internal/async"
	"dfs/internal/dfs"
	"dfs/internal/dfserr"
	dfsv1 "dfs/proto/dfs/v1"
)

// flushing is the state of the flushes, which sync all files in atRisk.
type flushing struct {
	running async.Slots  // held by the flush in progress
	left    atomic.Int64 // the writes that the last automatic flush has left in the record
	due     atomic.Bool  // an automatic flush is waiting or running
}

// flushAfter bounds atRisk: after this many more written chunks, the client flushes in the
// background.
const flushAfter = 1 << 16

// boundRisk starts an automatic flush if the record has grown too much. It never blocks.
//
// A client without caches never gets a Flush, so it leaves its old files to the leader, which has
// synced them long ago. That costs no call.
func (t *Table) boundRisk(writes int) {
	if int64(writes) < t.flushing.left.Load()+flushAfter || !t.flushing.due.CompareAndSwap(false, true) {
		return
	}
	t.Tasks.Go(func() {
		defer t.flushing.due.Store(false)
		files := t.atRisk.all
		if !t.Caches {
			files = t.atRisk.forgetAged
		}
		_ = t.flush(t.Tasks.Life, files, 1) // failed files stay for the next flush
		t.flushing.left.Store(int64(t.atRisk.countWrites()))
	})
}

// Flush returns when all that this client has written is on stable storage, or lost. It returns
// ErrUnsyncedLost once for the client's own writes, and leaves those of programs to TakeLosses.
func (t *Table) Flush(ctx context.Context) error {
	if err := t.Pending.Await(ctx, masters.Flushed); err != nil {
		return err
	}
	if err := t.catchUpForFlush(ctx); err != nil {
		return err
	}
	var g errgroup.Group
	g.SetLimit(syncsAtOnce)
	for _, user := range t.Pending.Users() {
		if in := user.(*inode); len(in.unsyncedChunks()) > 0 {
			g.Go(func() error { return unlessLost(in.awaitRound(ctx, false)) })
		}
	}
	err := cmp.Or(g.Wait(), t.flush(ctx, t.atRisk.all, syncsAtOnce))
	t.TakeLosses(ctx, func(p Program) bool { return p.ID == 0 }, func(id dfs.InodeID, _ Program) { err = errLostWrites(id) })
	return err
}

// flush syncs some of the files at risk, a number of them at a time. It records any loss.
func (t *Table) flush(ctx context.Context, files func() []dfs.InodeID, atOnce int) error {
	if err := t.flushing.running.Take(ctx); err != nil {
		return err
	}
	defer t.flushing.running.Release()
	var g errgroup.Group
	g.SetLimit(atOnce)
	var refused atomic.Pointer[error]
	for _, id := range files() {
		g.Go(func() error {
			r := t.atRisk.of(id)
			err := t.flushFile(ctx, r)
			if noLongerPermitted(err) { // Another attempt would fail too.
				t.atRisk.truncated(id, 0, r.serial)
				refused.Store(&err)
				return nil
			}
			return err
		})
	}
	if err := g.Wait(); err != nil || refused.Load() == nil {
		return err
	}
	return *refused.Load()
}

func (t *Table) flushFile(ctx context.Context, r risk) error {
	if r.file != nil && !r.inDoubt() {
		err := t.syncRisk(ctx, r)
		if errors.Is(err, dfserr.ErrUnsyncedLost) {
			t.lose(r)
		} else if err != nil {
			return err
		}
	}
	return t.verify(ctx, r.id)
}

// unlessLost returns err, or nil if err is a loss, which the client has recorded.
func unlessLost(err error) error {
	if errors.Is(err, dfserr.ErrUnsyncedLost) {
		return nil
	}
	return err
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
