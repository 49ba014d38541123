package replicas

import (
	"context"
	"math"
	"time"

	"golang.org/x/sync/errgroup"

	"dfs/internal/dfs"
	"dfs/master/chunks"
	"dfs/master/cluster"
	"dfs/master/fsm"
	dfsv1 "dfs/proto/dfs/v1"
)

// Deleted chunks are handed over to the chunkservers at once. These count their replicas as free,
// and keep them for a while where there is room (docs/adr/0033-deleted-chunks.md).

const (
	garbagePage  = 4096
	garbageEvery = 250 * time.Millisecond
	// garbageRetry is the least pause before servers that have not taken over theirs are asked
	// again. All deleted chunks since are looked at then, so it is never less than
	// garbageRetryFactor times what that took.
	garbageRetry       = 5 * time.Second
	garbageRetryFactor = 10
	// removedAfter is how long deleted chunks stay while there are chunkservers that remove them
	// when they are told: longer than clients believe in a chunk's location without asking.
	removedAfter = 3 * time.Second
)

// garbageWalk is how far the deleted chunks have been handed over. None passes the same ones again
// and again: the store has marks of all that were ever deleted.
type garbageWalk struct {
	next       fsm.GarbageID // those up to here have been offered to their servers
	hasRetries bool          // some of them were not taken over
	retryFrom  fsm.GarbageID // and come after this
	retryAt    time.Time     // when they are offered again
	heads      []stateHead   // one every garbageEvery since removedAfter ago
}

// stateHead is the index that the state had at an instant.
type stateHead struct {
	at    time.Time
	index dfs.Index
}

// indexAgo returns the index that the state had reached a while ago, 0 when that is not known.
func (w *garbageWalk) indexAgo(now time.Time, index dfs.Index, age time.Duration) dfs.Index {
	w.heads = append(w.heads, stateHead{now, index})
	for len(w.heads) > 1 && now.Sub(w.heads[1].at) >= age {
		w.heads = w.heads[1:]
	}
	if now.Sub(w.heads[0].at) < age {
		return 0
	}
	return w.heads[0].index
}

// garbageLoop hands deleted chunks over. When they were deleted does not matter, so clocks that
// were wrong delay nothing.
func (rs *Replicas) garbageLoop(ctx context.Context) {
	every := time.NewTicker(max(time.Millisecond, min(garbageEvery, rs.Settings().GarbageGrace)))
	defer every.Stop()
	var w garbageWalk
	for {
		select {
		case <-every.C:
		case <-ctx.Done():
			return
		}
		if rs.fleet.safeMode().On {
			continue
		}
		if err := rs.handOver(ctx, &w); err != nil && ctx.Err() == nil {
			rs.cfg.Log.Warn("removing deleted chunks failed", "error", err)
		}
	}
}

// garbageItem is a deleted chunk.
type garbageItem struct {
	id fsm.GarbageID
	chunks.Garbage
}

// handOver offers the deleted chunks to their servers that are new, or that it is time to offer
// again.
func (rs *Replicas) handOver(ctx context.Context, w *garbageWalk) error {
	began := time.Now()
	v, err := rs.meta.View()
	if err != nil {
		return err
	}
	stats, err := v.Stats()
	index := v.Index()
	v.Close()
	if err != nil {
		return err
	}
	wait := time.Duration(0)
	if !rs.fleet.allKeepDeleted() {
		wait = min(removedAfter, rs.Settings().GarbageGrace)
	}
	upTo := w.indexAgo(began, index, wait)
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
		page, err := rs.garbageAfter(from, upTo)
		if err == nil && len(page) > 0 {
			gone, err = rs.discard(ctx, page)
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

// garbageAfter returns the first deleted chunks after one, as far as they were deleted up to an
// index.
func (rs *Replicas) garbageAfter(after fsm.GarbageID, upTo dfs.Index) (page []garbageItem, err error) {
	v, err := rs.meta.View()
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

// discard has the servers take over the replicas of deleted chunks, and forgets the chunks of which
// every server has either done so or is dead: what a dead one brings back is found by its chunk
// report. It returns how many these are.
func (rs *Replicas) discard(ctx context.Context, page []garbageItem) (gone int, err error) {
	perServer := map[dfs.ServerID][]int{}
	left := make([]int, len(page))
	states := rs.servers()
	for i, g := range page {
		for _, s := range g.Replicas {
			if st, ok := states[s]; ok && st.State != cluster.Dead {
				perServer[s] = append(perServer[s], i)
				left[i]++
			}
		}
	}
	type result struct {
		indexes []int
		done    map[dfs.ChunkID]bool
	}
	results := make(chan result, len(perServer))
	var g errgroup.Group
	g.SetLimit(16)
	for server, indexes := range perServer {
		if states[server].State != cluster.Live {
			continue // it may come back before it is declared dead
		}
		g.Go(func() error {
			items := make([]replicaItem, len(indexes))
			for i, n := range indexes {
				items[i] = replicaItem{page[n].id.Chunk, page[n].Version}
			}
			done, err := rs.deleteReplicas(ctx, server, items, deleteLazily)
			if err != nil {
				rs.cfg.Log.Debug("deleting replicas failed", "server", server.String(), "error", err)
				return nil
			}
			results <- result{indexes, done}
			return nil
		})
	}
	_ = g.Wait() // its functions return no errors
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
			rs.fleet.forgetLeases(page[i].id.Chunk)
		}
	}
	if len(cmd.GetItems()) == 0 {
		return 0, nil
	}
	_, err = rs.meta.Propose(ctx, &dfsv1.Command{Op: &dfsv1.Command_GarbageDone{GarbageDone: cmd}})
	return len(cmd.GetItems()), err
}
