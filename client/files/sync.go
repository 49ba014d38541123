package files

import (
	"context"
	"errors"

	"golang.org/x/sync/errgroup"

	"dfs/client/chunkio"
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

// Sync waits for a round that starts after the call. all includes other clients' writes.
func (f *File) Sync(ctx context.Context, all bool) error {
	f.mu.Lock()
	r := f.round
	if r == nil {
		r = &syncRound{done: make(chan struct{})}
		f.round = r
	}
	r.all = r.all || all
	if !f.syncing {
		f.syncing = true
		f.t.Tasks.Go(f.syncRounds)
	}
	f.mu.Unlock()
	select {
	case <-r.done:
		return r.err
	case <-ctx.Done():
		return ctx.Err()
	}
}

// syncRounds runs rounds until no call waits for one.
func (f *File) syncRounds() {
	for {
		f.mu.Lock()
		r := f.round
		f.round = nil
		if r == nil {
			f.syncing = false
			f.mu.Unlock()
			return
		}
		all := r.all
		f.mu.Unlock()
		f.t.atRisk.add(f.id, f.t.flushedLosses.take(f.id))
		since := f.t.atRisk.take(f.id)
		switch r.err = f.sync(f.t.Tasks.Life, all, since); {
		case errors.Is(r.err, dfserr.ErrUnsyncedLost):
			f.lostUnsynced(r.err)
		case r.err != nil:
			f.t.atRisk.add(f.id, since)
			f.fail(r.err)
		}
		close(r.done)
	}
}

// syncsAtOnce is how many chunks of one file are synced at a time.
const syncsAtOnce = 32

// sync makes the chunks durable that this client has written, concurrently. With all, it also syncs
// those that other clients have written. since is the file's entry in atRisk.
func (f *File) sync(ctx context.Context, all bool, since uint64) error {
	lease, private := f.t.Tree.Serial(f.id), f.t.Pending.Private(f.id) // before any RPC
	f.mu.Lock()
	f.predictor.synced()
	// No other client has written if the lease is unchanged since the last sync, or the file is
	// private.
	all = all && (lease == 0 || lease != f.synced) && !(f.made && private)
	written, writers := map[int64]openChunk{}, []*chunkio.Writer(nil)
	for i, k := range f.chunks {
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
	only := all && since == 0 && own && !first.unsynced && len(written) == 1 && f.tail == 0
	f.mu.Unlock()
	var err error
	if only {
		last, serr := writers[0].Sync(ctx)
		if serr == nil && last {
			f.othersSynced(lease)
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
				return f.t.checkLoss(ctx, f.id, since, false) // a truncation or a loss has removed it
			}
			return err
		})
	}
	for _, w := range writers {
		one(func() error { _, err := w.Sync(ctx); return err })
	}
	if all && err == nil {
		err = f.t.eachUnsynced(ctx, f.id, since, func(k *dfsv1.ChunkConfig) {
			if _, own := written[k.GetIndex()]; !own {
				one(func() error { return f.t.Chunks.Sync(ctx, locationOf(k)) })
			}
		})
	}
	if werr := g.Wait(); err == nil {
		err = werr
	}
	if err == nil && f.announced.Swap(false) { // From now on, no loss may cut off the later chunks.
		if err = f.t.checkLoss(ctx, f.id, since, true); err != nil {
			f.announced.Store(true)
		}
	}
	if f.endRound(written, err); err == nil && all {
		f.othersSynced(lease)
	}
	return err
}

// endRound records the outcome of a round that has found these chunks written.
func (f *File) endRound(written map[int64]openChunk, err error) {
	f.mu.Lock()
	defer f.mu.Unlock()
	for i, was := range written {
		k := f.chunks[i]
		if err == nil {
			if k != nil && k.writer == was.writer && !was.count.doubted {
				k.syncedSeq = max(k.syncedSeq, was.count.seq)
			}
			continue
		}
		if k == nil { // it may have been evicted meanwhile
			k = &openChunk{writer: was.writer}
			f.chunks[i] = k
		}
		k.written, k.unsynced = true, k.unsynced || was.unsynced
		k.count.doubted = k.count.seq != 0
	}
}

// othersSynced records that all writes of other clients that precede the given lease are synced.
func (f *File) othersSynced(lease uint64) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.synced = lease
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
func (f *File) Unsynced() []int64 {
	f.mu.Lock()
	defer f.mu.Unlock()
	indexes := make([]int64, 0, len(f.chunks))
	for i, k := range f.chunks {
		if k.unsynced {
			indexes = append(indexes, i)
		}
	}
	return indexes
}

// SyncChunk makes the chunk at an index durable, if there is one.
func (f *File) SyncChunk(ctx context.Context, index int64) error {
	reply, err := f.t.Locate(ctx, f.id, index, 1, false)
	for _, k := range reply.GetChunks() {
		if err := f.t.Chunks.Sync(ctx, locationOf(k)); !errors.Is(err, dfserr.ErrNotExist) {
			return err
		}
	}
	return err
}
