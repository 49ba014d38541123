package files

import (
	"cmp"
	"context"
	"errors"

	"golang.org/x/sync/errgroup"

	"dfs/client/internal/chunkio"
	"dfs/internal/dfs"
	"dfs/internal/dfserr"
	dfsv1 "dfs/proto/dfs/v1"
)

// Syncs of an inode run in sequential rounds. Sync waits for a round that has not started yet,
// which therefore covers everything acknowledged before the call, through any handle. A round does
// not depend on its waiters: whatever it finds unsynced is either synced when it ends, or left for
// the next round.

// syncRound is one sync of an inode.
type syncRound struct {
	all  bool // include other clients' writes; guarded by inode.mu until the round starts
	done chan struct{}
	err  error // valid once done is closed
}

// Sync makes the file's acknowledged writes durable. all includes those of other clients. A
// program's sync ends with ReportLoss.
func (f *File) Sync(ctx context.Context, all bool) error {
	return cmp.Or(f.awaitRound(ctx, all), f.Loss())
}

// awaitRound waits for a round that starts after the call.
func (in *inode) awaitRound(ctx context.Context, all bool) error {
	in.mu.Lock()
	r := in.round
	if r == nil {
		r = &syncRound{done: make(chan struct{})}
		in.round = r
	}
	r.all = r.all || all
	if !in.syncing {
		in.syncing = true
		in.t.Tasks.Go(in.syncRounds)
	}
	in.mu.Unlock()
	select {
	case <-r.done:
		return r.err
	case <-ctx.Done():
		return ctx.Err()
	}
}

// syncRounds runs rounds until no call waits for one.
func (in *inode) syncRounds() {
	for {
		in.mu.Lock()
		r := in.round
		in.round = nil
		if r == nil {
			in.syncing = false
			in.mu.Unlock()
			return
		}
		all := r.all
		in.mu.Unlock()
		r.err = in.syncVerified(in.t.Tasks.Life, all)
		if r.err != nil && !errors.Is(r.err, dfserr.ErrUnsyncedLost) {
			in.fail(r.err)
		}
		close(r.done)
	}
}

// syncVerified runs one round. A power failure before or during it may have taken writes that the
// sync does not miss, because a close has handed them over to the leader.
func (in *inode) syncVerified(ctx context.Context, all bool) error {
	if err := in.t.verify(ctx, in.id); err != nil {
		return err
	}
	r, restoredAt := in.t.atRisk.of(in.id), in.t.Masters.RestoredAt()
	err := in.sync(ctx, all, r)
	if in.t.Masters.RestoredAt() != restoredAt { // Its errors must not reach newer handles.
		return errRestored(in.id)
	}
	if errors.Is(err, dfserr.ErrUnsyncedLost) {
		in.t.lose(r)
	}
	if err != nil {
		return err
	}
	return in.t.verify(ctx, in.id)
}

// syncsAtOnce is how many chunks of one file are synced at a time.
const syncsAtOnce = 32

// sync makes the chunks durable that this client has written, concurrently. With all, it also syncs
// those that other clients have written.
func (in *inode) sync(ctx context.Context, all bool, r risk) error {
	since := r.since
	lease, private := in.t.Tree.Serial(in.id), in.t.Pending.Private(in.id) // before any RPC
	in.mu.Lock()
	in.predictor.synced()
	// No other client has written if the lease is unchanged since the last sync, or the file is
	// private.
	all = all && (lease == 0 || lease != in.synced) && !(in.made && private)
	written, writers := map[int64]openChunk{}, []*chunkio.Writer(nil)
	for i, k := range in.chunks {
		if !k.written {
			continue
		}
		// A chunk that is already synced matters only because other clients may have written it
		// too.
		if k.unsynced || all {
			writers = append(writers, k.writer)
		}
		written[i] = *k
		k.written, k.unsynced = false, false
	}
	// If the file's only chunk has been appended to, its primary knows that no other chunk exists.
	first, own := written[0]
	only := all && since == 0 && own && !first.unsynced && len(written) == 1 && in.tail == 0
	in.mu.Unlock()
	var err error
	if only {
		last, serr := writers[0].Sync(ctx)
		if serr == nil && last {
			in.othersSynced(lease)
			return nil
		}
		if errors.Is(serr, dfserr.ErrUnsyncedLost) { // the Writer reports this only once
			err = serr
		}
	}
	var g errgroup.Group
	g.SetLimit(syncsAtOnce)
	one := func(sync func() error) {
		g.Go(func() error {
			err := sync()
			if errors.Is(err, dfserr.ErrNotExist) {
				return in.t.checkLoss(ctx, in.id, since, false) // a truncation or a loss has removed it
			}
			return err
		})
	}
	for _, w := range writers {
		one(func() error { _, err := w.Sync(ctx); return err })
	}
	if all && err == nil {
		err = in.t.eachUnsynced(ctx, in.id, since, func(k *dfsv1.ChunkConfig) {
			if _, own := written[k.GetIndex()]; !own {
				one(func() error { return in.t.Chunks.Sync(ctx, locationOf(k)) })
			}
		})
	}
	if werr := g.Wait(); err == nil {
		err = werr
	}
	if err == nil && in.announced.Swap(false) { // From now on, no loss may cut off the later chunks.
		if err = in.t.checkLoss(ctx, in.id, since, true); err != nil {
			in.announced.Store(true)
		}
	}
	in.endRound(written, err)
	if err == nil && all {
		in.othersSynced(lease)
	}
	if err == nil && !r.inDoubt() {
		in.t.atRisk.synced(r, func(index int64) bool { return all || written[index].unsynced })
	}
	return err
}

// endRound records the outcome of a round that has found these chunks written.
func (in *inode) endRound(written map[int64]openChunk, err error) {
	in.mu.Lock()
	defer in.mu.Unlock()
	for i, was := range written {
		k := in.chunks[i]
		if err == nil {
			if k != nil && k.writer == was.writer && !was.count.doubted {
				k.syncedSeq = max(k.syncedSeq, was.count.seq)
			}
			continue
		}
		if k == nil && uint64(was.writer.Location().Version) < in.t.Masters.RestoredAt() {
			continue
		}
		if k == nil { // it may have been evicted meanwhile
			k = &openChunk{writer: was.writer}
			in.chunks[i] = k
		}
		k.written, k.unsynced = true, k.unsynced || was.unsynced
		k.count.doubted = k.count.seq != 0
	}
}

// othersSynced records that all writes of other clients that precede the given lease are synced.
func (in *inode) othersSynced(lease uint64) {
	in.mu.Lock()
	defer in.mu.Unlock()
	in.synced = lease
}

// eachUnsynced calls fn for each chunk that, according to the leader, may hold unsynced data. It
// returns ErrUnsyncedLost if the file has lost writes after the index since, unless that is 0.
func (t *Table) eachUnsynced(ctx context.Context, id dfs.InodeID, since uint64, fn func(*dfsv1.ChunkConfig)) error {
	for first := int64(0); ; {
		reply, err := t.askChunks(ctx, &dfsv1.GetChunksRequest{Inode: uint64(id), First: first, Count: ChunksPage, Unsynced: true})
		if err != nil {
			return err
		}
		list := reply.GetChunks()
		for _, k := range list {
			fn(k)
			first = k.GetIndex() + 1
		}
		if len(list) < ChunksPage {
			return lossSince(reply, since)
		}
	}
}

// Unsynced returns the chunks, by index, that this client has written and not synced since.
func (f *File) Unsynced() []int64 { return f.unsyncedChunks() }

func (in *inode) unsyncedChunks() []int64 {
	in.mu.Lock()
	defer in.mu.Unlock()
	indexes := make([]int64, 0, len(in.chunks))
	for i, k := range in.chunks {
		if k.unsynced {
			indexes = append(indexes, i)
		}
	}
	return indexes
}
