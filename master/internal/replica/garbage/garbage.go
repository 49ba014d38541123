// Package garbage deletes the replicas that no chunk needs: those of deleted chunks, and strays,
// which their chunks' records do not list. The state machine decides which chunks are deleted.
//
// # Invariants
//
//   - A garbage record stays until each of its servers has accepted the deletion or is dead.
//   - A stray is fenced but not deleted while its chunk has too few whole replicas. It is left
//     alone while a copy to its server is in progress.
//   - A replica whose chunk has no record is deleted only after the state's hash has been verified
//     (Unrecorded).
//   - Every deletion names a version, and a chunkserver keeps a replica that is newer.
//
// # Locks and goroutines
//
// DropStrays holds the locks of all its chunks, which it takes in ascending order, until the server
// has answered. Unrecorded.mu is a leaf. Start runs garbageLoop and unrecordedLoop.
package garbage

import (
	"context"
	"math"
	"time"

	"golang.org/x/sync/errgroup"

	"dfs/internal/dfs"
	"dfs/master/chunks"
	"dfs/master/fsm"
	"dfs/master/internal/replica/chunkcalls"
	"dfs/master/internal/replica/cluster"
	"dfs/master/internal/replica/repairplan"
	"dfs/master/internal/replica/replicaenv"
	dfsv1 "dfs/proto/dfs/v1"
)

// Repairs knows which strays the repair of chunks needs. The Remover calls it with the
// chunk's lock held.
type Repairs interface {
	// Copying reports whether a copy of the chunk to the server is in progress.
	Copying(id dfs.ChunkID, server dfs.ServerID) bool
	// KeepsStray reports whether a stray must only be fenced.
	KeepsStray(id dfs.ChunkID, server dfs.ServerID, r *chunks.Record) bool
	// RecordStray reports that a stray stays.
	RecordStray(id dfs.ChunkID, stray repairplan.Stray)
	// Replaced reports that strays have been deleted.
	Replaced(id dfs.ChunkID, servers ...dfs.ServerID)
}

// Remover deletes the replicas that no chunk needs any more. It is safe for concurrent use.
type Remover struct {
	*replicaenv.Env
	repairs    Repairs
	Unrecorded *Unrecorded
	warnings   replicaenv.Throttle // limits log messages about newer replicas
}

// New returns the Remover of a term.
func New(e *replicaenv.Env, repairs Repairs) *Remover {
	return &Remover{Env: e, repairs: repairs, Unrecorded: newUnrecorded(maxUnrecordedBytes)}
}

// Start starts the background loops.
func (rm *Remover) Start() {
	rm.Go(rm.garbageLoop)
	rm.Go(rm.unrecordedLoop)
}

// The leader hands deleted chunks over to their chunkservers at once. A chunkserver counts those
// replicas as free space, and keeps them for a while if it has space (docs/design/storage.md).

const (
	garbagePage  = 4096
	garbageEvery = 250 * time.Millisecond
	// garbageRetry is the minimum delay before garbage is offered again to servers that did not
	// take it. A retry reads all later garbage records too, so the delay is at least
	// garbageRetryFactor times the duration of the pass.
	garbageRetry       = 5 * time.Second
	garbageRetryFactor = 10
)

// garbageWalk is the progress of the handover. The cursors avoid rescanning the same key range,
// where the store has a tombstone for every garbage record ever deleted.
type garbageWalk struct {
	next       fsm.GarbageID // records up to here have been offered to their servers
	hasRetries bool          // some of them were not accepted
	retryFrom  fsm.GarbageID // those all come after this one
	retryAt    time.Time     // when they are offered again
}

// garbageLoop hands deleted chunks over. It ignores their deletion times, so a clock that was wrong
// cannot delay it.
func (rm *Remover) garbageLoop(ctx context.Context) {
	var w garbageWalk
	for range replicaenv.Ticks(ctx, max(100*time.Millisecond, min(garbageEvery, rm.Settings().GarbageGrace))) {
		if rm.Fleet.SafeMode().On {
			continue
		}
		if err := rm.handOver(ctx, &w); err != nil && ctx.Err() == nil {
			rm.Log.Warn("cannot remove deleted chunks", "error", err)
		}
	}
}

// garbageItem is a deleted chunk.
type garbageItem struct {
	id fsm.GarbageID
	chunks.Garbage
}

// handOver offers new garbage to its servers, and earlier garbage whose retry is due.
func (rm *Remover) handOver(ctx context.Context, w *garbageWalk) error {
	began := time.Now()
	v, err := rm.Meta.View()
	if err != nil {
		return err
	}
	stats, err := v.Stats()
	index := v.Index()
	v.Close()
	if err != nil {
		return err
	}
	if stats.Garbage == 0 {
		w.next, w.hasRetries = fsm.GarbageID{Index: index, Chunk: math.MaxUint64}, false
		return nil
	}
	from := w.next
	if w.hasRetries && !began.Before(w.retryAt) {
		from, w.hasRetries = w.retryFrom, false
	}
	if !w.hasRetries {
		defer func() { w.retryAt = time.Now().Add(max(garbageRetry, garbageRetryFactor*time.Since(began))) }()
	}
	for {
		gone := 0
		page, err := rm.garbageAfter(from, index)
		if err == nil && len(page) > 0 {
			gone, err = rm.discard(ctx, page)
		}
		if !w.hasRetries && (err != nil || gone < len(page)) {
			w.hasRetries, w.retryFrom = true, from
		}
		if err != nil || len(page) == 0 {
			return err
		}
		from = page[len(page)-1].id
		if from.Index > w.next.Index || from.Index == w.next.Index && from.Chunk > w.next.Chunk {
			w.next = from
		}
		if len(page) < garbagePage {
			return nil
		}
	}
}

// garbageAfter returns the page of garbage records that follows after, limited to chunks deleted at
// or before index upTo.
func (rm *Remover) garbageAfter(after fsm.GarbageID, upTo dfs.Index) (page []garbageItem, err error) {
	v, err := rm.Meta.View()
	if err != nil {
		return nil, err
	}
	defer v.Close()
	err = v.GarbageList(after, func(id fsm.GarbageID, g chunks.Garbage) bool {
		if id.Index > upTo {
			return false
		}
		page = append(page, garbageItem{id, g})
		return len(page) < garbagePage
	})
	return page, err
}

// discard hands the replicas of deleted chunks over to their servers. It deletes a garbage record
// once each of its servers has accepted it or is dead; if a dead server returns, its chunk report
// reveals the replica. It returns the number of records deleted.
func (rm *Remover) discard(ctx context.Context, page []garbageItem) (gone int, err error) {
	type order struct {
		server dfs.ServerID
		how    chunkcalls.Removal
	}
	orders := map[order][]int{}
	left := make([]int, len(page))
	states := rm.Fleet.States()
	for i, g := range page {
		how := chunkcalls.DeleteLazily
		if g.id.Chunk.IsStripe() && g.DeletedAt == chunks.NotKept {
			how = chunkcalls.DeleteNow
		}
		for _, s := range g.Replicas {
			if st, ok := states[s]; ok && st.State != cluster.Dead {
				orders[order{s, how}] = append(orders[order{s, how}], i)
				left[i]++
			}
		}
	}
	type result struct {
		indexes []int
		done    map[dfs.ChunkID]bool
	}
	results := make(chan result, len(orders))
	var g errgroup.Group
	g.SetLimit(16)
	for o, indexes := range orders {
		if states[o.server].State != cluster.Live {
			continue // it may return before it is declared dead
		}
		g.Go(func() error {
			items := make([]chunkcalls.Item, len(indexes))
			for i, n := range indexes {
				items[i] = chunkcalls.Item{Chunk: page[n].id.Chunk, Version: page[n].Version}
			}
			done, err := rm.Calls.Delete(ctx, o.server, items, o.how)
			if err != nil {
				rm.Log.Debug("cannot delete replicas", "server", o.server.String(), "error", err)
				return nil
			}
			results <- result{indexes, done}
			return nil
		})
	}
	_ = g.Wait() // the functions return no errors
	close(results)
	for r := range results {
		for _, n := range r.indexes {
			if r.done[page[n].id.Chunk] {
				left[n]--
			}
		}
	}
	cmd := &dfsv1.GarbageDoneCommand{}
	for i, n := range left {
		if n == 0 {
			cmd.Items = append(cmd.Items, &dfsv1.GarbageDoneCommand_Item{Index: uint64(page[i].id.Index), Chunk: uint64(page[i].id.Chunk)})
			rm.Fleet.Leases.Forget(page[i].id.Chunk)
		}
	}
	if len(cmd.GetItems()) == 0 {
		return 0, nil
	}
	_, err = rm.Meta.Propose(ctx, &dfsv1.Command{Op: &dfsv1.Command_GarbageDone{GarbageDone: cmd}})
	return len(cmd.GetItems()), err
}
