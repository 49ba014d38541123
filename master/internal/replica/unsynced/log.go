package unsynced

import (
	"context"
	"time"

	"dfs/internal/async"
	"dfs/internal/dfs"
)

// The leader logs the first lossLogLines losses of a lossLogInterval, and then the number of the
// others. One power failure can affect many thousands of chunks.
const (
	lossLogLines    = 10
	lossLogInterval = time.Minute
)

func (t *Tracker) logLoss(id dfs.ChunkID, file dfs.InodeID, a Acceptance) {
	log := t.Log.Warn
	switch n := t.accepted.Add(1); {
	case n == 1:
		t.Go(t.sumUpLosses)
	case n > lossLogLines:
		log = t.Log.Debug
	}
	log("a file has lost writes; 'dfs admin losses' lists such files", "inode", uint64(file), "chunk", id.String(),
		"bytes_left", a.Log.GetLength(), "reason", a.Why)
}

func (t *Tracker) sumUpLosses(ctx context.Context) {
	_ = async.Sleep(ctx, lossLogInterval) // the end of the term also ends the interval
	if more := t.accepted.Swap(0) - lossLogLines; more > 0 {
		t.Log.Warn("more chunks have lost writes; 'dfs admin losses' lists their files", "chunks", more)
	}
}
