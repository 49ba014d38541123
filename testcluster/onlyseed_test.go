package testcluster

import (
	"context"
	"errors"
	"os"
	"testing"
	"time"

	"dfs/internal/dfserr"
)

// Calls on a file that only the masters have waited for a replica, or reported a loss.
func TestOnlySeedOnFullDisks(t *testing.T) {
	for name, use := range map[string]func(ctx context.Context, w *witnessCluster) error{
		"a replacing rename": func(ctx context.Context, w *witnessCluster) error {
			w.must(w.clientB.WriteFile(ctx, "/home/old", nil, 0o644))
			return errors.Join(w.clientB.Rename(ctx, "/home/f", "/home/old"), w.clientB.Rename(ctx, "/home/old", "/home/f"))
		},
		"a sync": func(ctx context.Context, w *witnessCluster) error {
			f, err := w.clientB.Open(ctx, "/home/f")
			w.must(err)
			return errors.Join(f.Sync(ctx), f.Close())
		},
		"a failed write": func(ctx context.Context, w *witnessCluster) error {
			f, err := w.clientB.OpenFile(w.ctx, "/home/f", os.O_WRONLY, 0)
			w.must(err)
			wantErr(w.t, "the append", errors.Join(second(f.Append(w.ctx, []byte("x"))), f.Close()), dfserr.ErrNoSpace)
			return nil
		},
		"a truncation": func(ctx context.Context, w *witnessCluster) error {
			wantErr(w.t, "the truncation", w.clientB.Truncate(ctx, "/home/f", 5000), dfserr.ErrNoSpace)
			return nil
		},
	} {
		t.Run(name, func(t *testing.T) {
			withWitnesses(t, func(w *witnessCluster) {
				w.full.Store(3)
				w.witnessed("f", 20_000)
				w.must(w.a.SyncDir(w.ctx, w.home))
				time.Sleep(10 * time.Second)
				ctx, cancel := context.WithTimeout(w.ctx, 10*time.Second)
				defer cancel()
				w.must(use(ctx, w))
				w.wantWhole("f", 20_000)
			})
		})
	}
}
