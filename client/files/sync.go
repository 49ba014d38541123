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

// An inode is synced by one round after the other. A call of Sync waits for one that has not begun
// yet, which so covers everything that was acknowledged before the call, through whatever File. A
// round does not depend on who waits for it: what it finds unsynced is either synced after it, or
// found by the next.

// syncRound is one sync of an inode.
type syncRound struct {
	all  bool // what others have written, too; guarded by inode.mu until it begins
	done chan struct{}
	err  error // valid once done is closed
}

// Sync waits for a round that begins after the call; all says that what others have written
// matters, too.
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

// syncRounds does rounds until nobody waits for one.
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
		if r.err = f.sync(f.t.Tasks.Life, all); r.err != nil {
			if errors.Is(r.err, dfserr.ErrUnsyncedLost) {
				f.t.Tree.Drop(f.id) // nobody else has these bytes
				f.Changed()
			}
			f.fail(r.err)
		}
		close(r.done)
	}
}

// syncsAtOnce is how many chunks of one file are synced at a time.
const syncsAtOnce = 32

// sync makes every chunk concerned durable, several at a time: those that this client has written,
// and with all those that others have.
func (f *File) sync(ctx context.Context, all bool) error {
	lease, private := f.t.Tree.Serial(f.id), f.pending.Private() // before anybody is asked
	f.mu.Lock()
	f.predictor.synced()
	// Nobody else has written since the master was asked last, under the same lease, or ever.
	all = all && (lease == 0 || lease != f.synced) && !(f.made && private)
	written, writers := map[int64]openChunk{}, []*chunkio.Writer(nil)
	for i, k := range f.chunks {
		if !k.written {
			continue
		}
		// What is synced already matters only for what others may have written to the same chunk.
		if k.unsynced || all {
			writers = append(writers, k.writer)
		}
		written[i] = *k
		k.written, k.unsynced = false, false
	}
	// The primary of a file's only chunk knows that there is no other, if it has been appended to.
	first, own := written[0]
	only := all && own && !first.unsynced && len(written) == 1 && f.tail == 0
	f.mu.Unlock()
	var err error
	if only {
		last, serr := writers[0].Sync(ctx)
		if serr == nil && last {
			f.othersSynced(lease)
			return nil
		}
		if errors.Is(serr, dfserr.ErrUnsyncedLost) { // which is not said again
			err = serr
		}
	}
	var g errgroup.Group
	g.SetLimit(syncsAtOnce)
	one := func(sync func() error) {
		g.Go(func() error {
			err := sync()
			if errors.Is(err, dfserr.ErrNotExist) {
				return nil // cut off meanwhile
			}
			return err
		})
	}
	for _, w := range writers {
		one(func() error { _, err := w.Sync(ctx); return err })
	}
	if all && err == nil {
		err = f.t.eachUnsynced(ctx, f.id, func(k *dfsv1.ChunkConfig) {
			if _, own := written[k.GetIndex()]; !own {
				one(func() error { return f.t.Chunks.Sync(ctx, locationOf(k)) })
			}
		})
	}
	if werr := g.Wait(); err == nil {
		err = werr
	}
	switch {
	case err != nil:
		f.mu.Lock()
		for i, was := range written {
			k := f.chunks[i]
			if k == nil { // it may have been forgotten meanwhile
				k = &openChunk{writer: was.writer}
				f.chunks[i] = k
			}
			k.written, k.unsynced = true, k.unsynced || was.unsynced
		}
		f.mu.Unlock()
	case all:
		f.othersSynced(lease)
	}
	return err
}

// othersSynced notes that everything is synced that others had written when this client had a lease
// on the file.
func (f *File) othersSynced(lease uint64) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.synced = lease
}

// eachUnsynced calls fn for a file's chunks that may hold data which is not on stable storage, as
// the master knows.
func (t *Table) eachUnsynced(ctx context.Context, id dfs.InodeID, fn func(*dfsv1.ChunkConfig)) error {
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
			return nil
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
