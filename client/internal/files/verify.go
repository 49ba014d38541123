package files

import (
	"cmp"
	"context"
	"errors"
	"slices"

	"golang.org/x/sync/errgroup"

	"dfs/client/internal/chunkio"
	"dfs/client/internal/pending"
	"dfs/internal/dfs"
	"dfs/internal/dfserr"
	dfsv1 "dfs/proto/dfs/v1"
)

// One rule finds the writes that a power failure of the chunkservers has taken from this client
// (docs/design/power-failures.md). Every reply that shows a file's bytes or length names the latest
// power failure. If the file has unsynced writes from before that, the client verifies them before
// the call returns. Without a power failure, the rule costs no call.

// risked records an acknowledged write that is not synced. It never blocks.
func (t *Table) risked(id dfs.InodeID, w riskyWrite, by Program) {
	w.since = max(t.Masters.Seen(), uint64(w.last.Version))
	writes, crowded := t.atRisk.add(id, w, by)
	t.boundRisk(writes)
	if crowded {
		t.Tasks.Go(func() { t.atRisk.pruneWriters(id, t.runs) })
	}
}

// verify returns once none of the client's writes to a file is in doubt: they are synced, or their
// loss is recorded. An error means that the client cannot tell yet.
func (t *Table) verify(ctx context.Context, id dfs.InodeID) error {
	for t.atRisk.inDoubt(id) {
		if known := t.Masters.PowerFailedAt(); t.sweptAt.Swap(known) != known {
			// Programs then need not wait for each file in turn. After an error, a file's next use
			// tries again.
			t.Tasks.Go(func() { _ = t.verifyAll(t.Tasks.Life) })
		}
		if err := t.explainStamp(ctx); err != nil {
			return err
		}
		unlock, err := t.verifying.Lock(ctx, id)
		if err != nil {
			return err
		}
		if r := t.atRisk.of(id); r.inDoubt() {
			err = t.syncRisk(ctx, r)
			if errors.Is(err, dfserr.ErrUnsyncedLost) {
				err = nil
				t.loseLocked(r)
			}
		}
		unlock()
		if err != nil {
			return err
		}
	}
	return nil
}

// sweepAtOnce is how many files verifyAll verifies at a time. The cluster is still recovering.
const sweepAtOnce = 8

// verifyAll is verify for all files.
func (t *Table) verifyAll(ctx context.Context) error {
	if !t.atRisk.anyInDoubt() {
		return nil
	}
	var g errgroup.Group
	g.SetLimit(sweepAtOnce)
	for _, id := range t.atRisk.all() {
		g.Go(func() error { return t.verify(ctx, id) })
	}
	return g.Wait()
}

// earlierWrites holds a handle's mutations back while the file is in doubt, and fails them after a
// loss. Otherwise a write that has waited for the servers would leave a gap in a log.
type earlierWrites struct{ *File }

// Intact implements chunkio.EarlierWrites.
func (f earlierWrites) Intact() (checkedAt uint64, wake <-chan struct{}, err error) {
	checkedAt = f.t.Masters.PowerFailedAt()
	// This comes first, because a loss marks the handles before it ends the doubt.
	inDoubt := f.t.Masters.MayBeRestored() || f.t.atRisk.inDoubt(f.id)
	switch {
	case f.Loss() != nil:
		return 0, nil, f.Loss()
	case inDoubt:
		return 0, f.verifySoon(), dfserr.Errorf(dfserr.ErrBusy, "inode %d: a power failure may have taken earlier writes", f.id)
	}
	return checkedAt, nil, nil
}

// verifySoon starts to verify the file, unless it has done so already. The channel is closed after
// a success. After an error, the next call tries again.
func (in *inode) verifySoon() <-chan struct{} {
	done := make(chan struct{})
	for !in.verified.CompareAndSwap(nil, &done) {
		if running := in.verified.Load(); running != nil {
			return *running
		}
	}
	in.t.Tasks.Go(func() {
		err := in.t.explainStamp(in.t.Tasks.Life)
		if err == nil {
			err = in.t.verify(in.t.Tasks.Life, in.id)
		}
		in.verified.Store(nil)
		if err == nil {
			close(done)
		}
	})
	return done
}

// syncRisk syncs the writes of a risk, and removes them from the record. It returns ErrUnsyncedLost
// if some are lost.
func (t *Table) syncRisk(ctx context.Context, r risk) error {
	err := t.syncChunks(ctx, r.id, r.since)
	if err == nil && r.inDoubt() {
		if err = t.askPrimaries(ctx, r); dfserr.IsGone(err) {
			t.vanished(r)
			err = nil
		}
	}
	if err == nil {
		t.atRisk.synced(r, everyChunk)
	}
	return err
}

// askPrimaries asks about the writes of a risk whose loss the leader would not have listed.
func (t *Table) askPrimaries(ctx context.Context, r risk) error {
	var g errgroup.Group
	g.SetLimit(syncsAtOnce)
	for writes := t.atRisk.writesOf(r); len(writes) > 0; {
		first := writes[0].index
		count := min(ChunksPage, writes[len(writes)-1].index-first+1)
		reply, err := t.Locate(ctx, r.id, first, uint32(count), false)
		if err != nil {
			return cmp.Or(g.Wait(), err)
		}
		located := map[dfs.ChunkID]chunkio.Location{}
		for _, k := range reply.GetChunks() {
			located[dfs.ChunkID(k.GetChunk())] = locationOf(k)
		}
		for ; len(writes) > 0 && writes[0].index < first+count; writes = writes[1:] {
			w := writes[0]
			// A chunk is missing after a truncation, after a loss that the leader has listed, or
			// because the restored masters do not know it.
			if l, ok := located[w.chunk]; !ok && w.since < t.Masters.RestoredAt() {
				return cmp.Or(g.Wait(), errLostWrites(r.id))
			} else if ok && !w.requiredBy(l, reply.GetAttr()) {
				g.Go(func() error { return unlessGone(t.Chunks.SyncAcked(ctx, l, w.last)) })
			}
		}
	}
	return g.Wait()
}

// requiredBy reports whether the record of a chunk has required the write. The leader ignores the
// count of an earlier version, and an open tail may mean that it has refused a write-back record. A
// stripe could answer only after a decode.
func (w *riskyWrite) requiredBy(l chunkio.Location, file *dfsv1.Attr) bool {
	return w.recorded && (l.Coded() || l.Version == w.last.Version && !file.GetTailOpen())
}

func errLostWrites(id dfs.InodeID) error {
	return dfserr.Errorf(dfserr.ErrUnsyncedLost, "inode %d", id)
}

// lossSince returns ErrUnsyncedLost if a file has lost writes after an index that is not 0.
func lossSince(reply *dfsv1.GetChunksReply, since uint64) error {
	if since != 0 && reply.GetLostAt() > since {
		return errLostWrites(dfs.InodeID(reply.GetAttr().GetInode()))
	}
	return nil
}

// checkLoss asks the leader for lossSince. With withdraw, it takes back what the leader was told of
// appendedTo.
func (t *Table) checkLoss(ctx context.Context, id dfs.InodeID, since uint64, withdraw bool) error {
	reply, err := t.askChunks(ctx, &dfsv1.GetChunksRequest{Inode: uint64(id), Unsynced: true, EndsAppends: withdraw})
	return cmp.Or(unlessGone(err), lossSince(reply, since))
}

// lose handles the loss of some of the writes of a risk.
func (t *Table) lose(r risk) {
	if unlock, err := t.verifying.Lock(t.Tasks.Life, r.id); err == nil { // otherwise the client is closed
		defer unlock()
		t.loseLocked(r)
	}
}

// loseLocked is lose for a caller that holds the file's lock in verifying. The record goes last, so
// that new handles wait until the file agrees with what is left of it.
func (t *Table) loseLocked(r risk) {
	if !t.atRisk.has(r) { // Another call has found the loss, or the file has been emptied.
		return
	}
	ctx, cancel := t.Tasks.Op(t.Tasks.Life)
	defer cancel()
	t.Logger.Error("the chunkservers have lost writes that were not synced; restart the program that made them", "inode", r.id)
	in, open := t.Pending.UserOf(r.id).(*inode)
	if open {
		in.loseHandles(errLostWrites(r.id), func(f *File) bool { return f.powerFailedAt <= r.checked })
		in.forgetWrites(ctx)
	}
	if err := t.listLoss(ctx, r); err != nil {
		t.Logger.Warn("cannot report the loss; 'dfs admin losses' may not list the file", "inode", r.id, "error", err)
	}
	t.Tree.Drop(r.id)
	t.Contents.Drop(r.id)
	t.Forget(r.id)
	unharmed, awaited := t.unharmed(ctx, r.id), t.reportsOfALoss(bySync)
	if r.predates(t.Masters) {
		awaited = t.reportsOfALoss(byLaterSync)
	}
	t.atRisk.remove(r.id, func(writers []Program) {
		t.losses.add(r.id, slices.DeleteFunc(writers, func(p Program) bool { return slices.Contains(unharmed, p) }), awaited)
	})
}

// forgetWrites drops what the client knows of a file from its acknowledgements, so that no later
// close records lost bytes. Only the leader can find the length now.
func (in *inode) forgetWrites(ctx context.Context) {
	var writers []*chunkio.Writer
	in.mu.Lock()
	for _, k := range in.chunks {
		writers = append(writers, k.writer)
	}
	in.mu.Unlock()
	for _, w := range writers {
		_ = w.Drain(ctx) // A write that is acknowledged later gets a new record.
	}
	in.t.Tree.Doubt(in.id)
	in.mu.Lock()
	defer in.mu.Unlock()
	for _, k := range in.chunks {
		*k = openChunk{writer: in.t.Chunks.NewWriter(k.writer.Location()), usable: k.usable, paused: k.paused}
	}
	in.maxWritten, in.tail = written{}, -1
	in.changes++
	in.losses++
}

// listLoss makes the leader list a file and give it a new time, unless it knows of the loss.
func (t *Table) listLoss(ctx context.Context, r risk) error {
	if err := t.checkLoss(ctx, r.id, r.since, false); err != nil {
		if errors.Is(err, dfserr.ErrUnsyncedLost) {
			return nil
		}
		return err
	}
	_, err := t.Pending.ByInode(ctx, t.Caller, r.id, true,
		func(ctx context.Context, m dfsv1.MasterClient, h *dfsv1.MutationHeader) (pending.Reply, error) {
			return m.CommitLength(ctx, &dfsv1.CommitLengthRequest{Header: h, Inode: uint64(r.id), Modified: true, Counts: []*dfsv1.HoleCount{{Lost: true}}})
		})
	return unlessGone(err)
}
