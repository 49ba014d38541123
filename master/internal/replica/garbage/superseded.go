package garbage

import (
	"context"
	"errors"
	"sync"
	"time"

	"dfs/internal/dfs"
	"dfs/internal/dfserr"
	"dfs/master/chunks"
	"dfs/master/internal/replica/chunkcalls"
	"dfs/master/internal/replica/records"
)

// A stripe does not show that its chunk was decoded and written. A restore that misses the new
// replicas would take it for the chunk's last state.

// supersededWait bounds each of the two steps of DropSuperseded, because a writer is waiting.
const supersededWait = time.Second / 2

// DropSuperseded deletes the fragments of a chunk that has just been decoded, given its last coded
// record. The stripe's garbage record takes care of those that remain.
func (rm *Remover) DropSuperseded(ctx context.Context, id dfs.ChunkID, r *chunks.Record) {
	fencing, stop := context.WithTimeout(ctx, supersededWait)
	defer stop()
	_ = rm.Fleet.Exclusions.AwaitFence(fencing, id, false) // this only saves readers a failed attempt
	ctx, cancel := context.WithTimeout(ctx, supersededWait)
	defer cancel()
	items := []chunkcalls.Item{{Chunk: r.Coded.ID, Version: r.Version}}
	var wg sync.WaitGroup
	for _, s := range r.Coded.Servers {
		if rm.Fleet.Alive(s) {
			wg.Go(func() { _, _ = rm.Calls.Delete(ctx, s, items, chunkcalls.DeleteNow) })
		}
	}
	wg.Wait()
}

// newerThanStripe reports whether a server's stray was written after its chunk was coded, which
// means that a restore has missed it.
func (rm *Remover) newerThanStripe(ctx context.Context, server dfs.ServerID, id dfs.ChunkID, r *chunks.Record) (bool, error) {
	if r.Coded == nil {
		return false, nil
	}
	stripe, err := rm.Records.Chunk(r.Coded.ID)
	if records.IsGone(err) { // the chunk has just been deleted
		return false, nil
	} else if err != nil {
		return false, err
	}
	state, err := rm.Calls.Stat(ctx, server, id)
	if records.IsGone(err) || errors.Is(err, dfserr.ErrDiskFailed) || errors.Is(err, dfserr.ErrCorrupt) || errors.Is(err, dfserr.ErrFormat) {
		return false, nil
	}
	newer := state.GetLastVersion() > uint64(stripe.Birth)
	if newer && rm.warnings.Allow(0, server) {
		rm.Log.Error("a restore has missed a newer replica, so its file has older bytes; take a backup, and restore it with all chunkservers",
			"chunk", id.String(), "inode", uint64(r.Inode), "server", server.String())
	}
	return newer, err
}
