package testcluster

import (
	"context"
	"errors"
	"os"
	"testing"
	"time"

	"dfs/client"
	"dfs/internal/dfserr"
	"dfs/internal/suite"
)

// onlySeedHistories are what may have happened to /home/f, which no chunkserver has room for.
var onlySeedHistories = map[string]struct{ failedWrite, stillOpen, snapshots bool }{
	"untouched":                          {},
	"after a failed write":               {failedWrite: true},
	"with a failed writer":               {failedWrite: true, stillOpen: true},
	"in snapshots":                       {snapshots: true},
	"with a failed writer, in snapshots": {failedWrite: true, stillOpen: true, snapshots: true},
}

var onlySeedUses = map[string]func(ctx context.Context, w *witnessCluster) error{
	"a stat": func(ctx context.Context, w *witnessCluster) error {
		return second(w.clientB.Stat(ctx, "/home/f"))
	},
	"a replacing rename": func(ctx context.Context, w *witnessCluster) error {
		w.must(w.clientB.WriteFile(ctx, "/home/old", nil, 0o644))
		return errors.Join(w.clientB.Rename(ctx, "/home/f", "/home/old"), w.clientB.Rename(ctx, "/home/old", "/home/f"))
	},
	"a sync": func(ctx context.Context, w *witnessCluster) error {
		f, err := w.clientB.Open(ctx, "/home/f")
		w.must(err)
		return errors.Join(f.Sync(ctx), f.Close())
	},
	"a truncation": func(ctx context.Context, w *witnessCluster) error {
		wantErr(w.t, "the truncation", w.clientB.Truncate(ctx, "/home/f", 5000), dfserr.ErrNoSpace)
		return nil
	},
}

// Calls on a file that only the masters have waited for a replica, or reported a loss.
func TestOnlySeedOnFullDisks(t *testing.T) {
	suite.Long(t)
	for history, h := range onlySeedHistories {
		for name, use := range onlySeedUses {
			t.Run(name+" "+history, func(t *testing.T) {
				withWitnesses(t, func(w *witnessCluster) {
					w.full.Store(3)
					w.witnessed("f", 20_000)
					w.must(w.a.SyncDir(w.ctx, w.home))
					time.Sleep(10 * time.Second)
					if h.failedWrite {
						f := w.failedWriter()
						defer f.Close()
						if !h.stillOpen {
							if err := f.Close(); err != nil { // it may repeat the error
								wantErr(t, "the close", err, dfserr.ErrNoSpace)
							}
						}
					}
					if h.snapshots {
						w.must(second(w.clientB.CreateSnapshot(w.ctx, "/home", "one")))
						w.must(second(w.clientB.CreateSnapshot(w.ctx, "/home", "two")))
					}
					ctx, cancel := context.WithTimeout(w.ctx, 10*time.Second)
					defer cancel()
					w.must(use(ctx, w))
					w.wantWhole("f", 20_000)
					if h.snapshots {
						wantContent(ctx, w.t, w.clientB, "/home/.snapshot/one/f", pattern(20_000, 3))
					}
				})
			})
		}
	}
}

// failedWriter returns a handle of /home/f whose append has found the disks full.
func (w *witnessCluster) failedWriter() *client.File {
	f, err := w.clientA.OpenFile(w.ctx, "/home/f", os.O_WRONLY, 0)
	w.must(err)
	wantErr(w.t, "the append", second(f.Append(w.ctx, []byte("x"))), dfserr.ErrNoSpace)
	return f
}
