package reports

import (
	"context"
	"slices"
	"sync"
	"time"

	"dfs/internal/async"
	"dfs/internal/dfs"
	"dfs/master/chunks"
	dfsv1 "dfs/proto/dfs/v1"
)

// Until a chunk is born, the loss of all its replicas looks like a hole. A primary therefore
// reports a chunk once every replica has synced a mutation, and the leader marks such chunks in
// batches. If a report is lost, a scan finds the chunk and activates it.

const (
	// birthsPause is the least time between two batches, which bounds the commits that they cost.
	birthsPause = 100 * time.Millisecond
	// maxBirths bounds the reports that wait for a batch.
	maxBirths = 1 << 18
)

// birth is a server's report that a chunk is born.
type birth struct {
	chunk  dfs.ChunkID
	server dfs.ServerID
}

// births holds the reports that wait for a batch.
type births struct {
	wake chan struct{} // holds at most one token

	mu      sync.Mutex
	waiting []birth // guarded by mu
}

func (b *births) add(server dfs.ServerID, ids []uint64) {
	if len(ids) == 0 {
		return
	}
	b.mu.Lock()
	defer b.mu.Unlock()
	for _, id := range ids[:min(len(ids), maxBirths-len(b.waiting))] {
		b.waiting = append(b.waiting, birth{dfs.ChunkID(id), server})
	}
	async.Wake(b.wake)
}

func (b *births) take() (all []birth) {
	b.mu.Lock()
	defer b.mu.Unlock()
	all, b.waiting = b.waiting, nil
	return all
}

// birthsLoop marks the reported chunks born.
func (rc *Receiver) birthsLoop(ctx context.Context) {
	for {
		select {
		case <-rc.births.wake:
		case <-ctx.Done():
			return
		}
		for batch := range slices.Chunk(rc.births.take(), chunks.MaxPerCommand) {
			ids, err := rc.unborn(batch)
			if err == nil && len(ids) > 0 {
				_, err = rc.Meta.Propose(ctx, &dfsv1.Command{Op: &dfsv1.Command_Born{Born: &dfsv1.BornCommand{Chunks: ids}}})
			}
			if err != nil {
				rc.Log.Debug("cannot mark chunks born; leaving them to a scan", "chunks", len(batch), "error", err)
			}
		}
		if async.Sleep(ctx, birthsPause) != nil {
			return
		}
	}
}

// unborn returns the chunks that one of their own servers has reported, and that are not born yet.
func (rc *Receiver) unborn(reports []birth) (ids []uint64, err error) {
	v, err := rc.Meta.View()
	if err != nil {
		return nil, err
	}
	defer v.Close()
	for _, b := range reports {
		r, _, err := v.Chunk(b.chunk)
		if err != nil {
			return nil, err
		}
		if !r.Born && slices.Contains(r.Replicas, b.server) && !r.NeedsSeed(rc.Settings().MinReplicas) {
			ids = append(ids, uint64(b.chunk))
		}
	}
	return ids, nil
}
