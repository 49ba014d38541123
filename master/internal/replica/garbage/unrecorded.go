package garbage

import (
	"context"
	"encoding/binary"
	"iter"
	"maps"
	"slices"
	"sync"

	"dfs/internal/async"
	"dfs/internal/dfs"
	"dfs/master/internal/replica/chunkcalls"
)

// maxUnrecordedBytes bounds the list of replicas that wait for the next hash check. A replica takes
// one to three bytes.
const maxUnrecordedBytes = 16 * dfs.MiB

// Unrecorded lists the replicas whose chunk has no record. Nearly always the chunk was deleted
// while its server was away, but a damaged state looks the same. The leader therefore deletes them
// only after a check of the state's hash that began after they were looked up. All reports share
// that check. It is safe for concurrent use.
type Unrecorded struct {
	limit int           // of bytes
	added chan struct{} // wakes unrecordedLoop

	mu      sync.Mutex
	waiting map[dfs.ServerID]*unrecordedRun // Guarded by mu.
	bytes   int                             // of all runs. Guarded by mu.
}

// unrecordedRun is one server's part of the list.
type unrecordedRun struct {
	gaps      []byte      // the differences between ascending chunk ids, as varints
	last      dfs.ChunkID // the highest id
	version   dfs.Version // the index of the latest lookup; a newer replica is kept
	truncated bool        // a replica was left out, so the server must report again
}

func newUnrecorded(limit int) *Unrecorded {
	return &Unrecorded{limit: limit, added: make(chan struct{}, 1), waiting: map[dfs.ServerID]*unrecordedRun{}}
}

// Forget drops a server's replicas, because a new report will list them again.
func (u *Unrecorded) Forget(server dfs.ServerID) {
	u.mu.Lock()
	defer u.mu.Unlock()
	if run := u.waiting[server]; run != nil {
		u.bytes -= len(run.gaps)
		delete(u.waiting, server)
	}
}

// Add lists a replica. One that does not fit, or is out of order, is left to another report.
func (u *Unrecorded) Add(server dfs.ServerID, it chunkcalls.Item) {
	u.mu.Lock()
	defer u.mu.Unlock()
	run := u.waiting[server]
	if run == nil {
		run = &unrecordedRun{}
		u.waiting[server] = run
		async.Wake(u.added)
	}
	if u.bytes >= u.limit || it.Chunk <= run.last {
		run.truncated = true
		return
	}
	u.bytes -= len(run.gaps)
	run.gaps = binary.AppendUvarint(run.gaps, uint64(it.Chunk-run.last))
	u.bytes += len(run.gaps)
	run.last, run.version = it.Chunk, max(run.version, it.Version)
}

// take empties the list, and returns what it held.
func (u *Unrecorded) take() map[dfs.ServerID]*unrecordedRun {
	u.mu.Lock()
	defer u.mu.Unlock()
	waiting := u.waiting
	u.waiting, u.bytes = map[dfs.ServerID]*unrecordedRun{}, 0
	return waiting
}

// batches returns the run's replicas in ascending order, up to StrayBatch at a time.
func (r *unrecordedRun) batches() iter.Seq[[]chunkcalls.Item] {
	return func(yield func([]chunkcalls.Item) bool) {
		var id dfs.ChunkID
		for rest := r.gaps; len(rest) > 0; {
			var batch []chunkcalls.Item
			for len(rest) > 0 && len(batch) < StrayBatch {
				gap, n := binary.Uvarint(rest)
				id, rest = id+dfs.ChunkID(gap), rest[n:]
				batch = append(batch, chunkcalls.Item{Chunk: id, Version: r.version})
			}
			if !yield(batch) {
				return
			}
		}
	}
}

// unrecordedLoop deletes the listed replicas, each time that a hash check has passed.
func (rm *Remover) unrecordedLoop(ctx context.Context) {
	for {
		select {
		case <-rm.Unrecorded.added:
		case <-ctx.Done():
			return
		}
		waiting := rm.Unrecorded.take()
		if len(waiting) > 0 && rm.Meta.AwaitCheck(ctx) != nil {
			return // the term has ended, or the master stops because its state is damaged
		}
		for _, server := range slices.Sorted(maps.Keys(waiting)) {
			err := rm.deleteUnrecorded(ctx, server, waiting[server])
			if err != nil && ctx.Err() == nil {
				rm.Log.Warn("cannot delete the replicas of deleted chunks", "server", server.String(), "error", err)
			}
			if err != nil || waiting[server].truncated {
				rm.Fleet.WantReport(server)
			}
		}
	}
}

// deleteUnrecorded deletes replicas of which a verified state has no record.
func (rm *Remover) deleteUnrecorded(ctx context.Context, server dfs.ServerID, run *unrecordedRun) error {
	pass, count := &Pass{Server: server}, 0
	for batch := range run.batches() {
		if err := rm.DropStrays(ctx, pass, batch, KnownDeleted); err != nil {
			return err
		}
		count += len(batch)
	}
	rm.Log.Info("replicas of deleted chunks discarded", "server", server.String(), "replicas", count, "newer", pass.Newer)
	return nil
}
