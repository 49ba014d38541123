package testcluster

import (
	"errors"
	"os"
	"testing"
	"time"

	"dfs/client"
)

// Only a decode could confirm an unsynced write to a chunk that has been coded since. A caller who
// may no longer write cannot have one, and its Sync used to retry until its timeout.
func TestSyncOfACodedChunkByACallerWhoMayNotWrite(t *testing.T) {
	withCodedCluster(t, Config{}, func(w *codedCluster) {
		f := w.create(codedLength)
		file, err := w.c.OpenFile(w.ctx, f.path, os.O_RDWR, 0)
		w.must(err)
		defer file.Close()
		w.must(second(file.WriteAt(f.want[:10], 0)))
		w.must(file.LowLevel().Record(w.ctx, time.Now))
		w.code(f)
		w.must(w.c.SetFlags(w.ctx, f.path, client.Immutable))
		began := time.Now()
		if err := file.Sync(w.ctx); !errors.Is(err, client.ErrNotPermitted) || time.Since(began) > time.Second {
			w.t.Errorf("Sync returns %v after %v", err, time.Since(began))
		}
		w.must(w.c.SetFlags(w.ctx, f.path, 0))
	})
}
