package store

import (
	"errors"
	"fmt"
	"io/fs"
	"sync/atomic"
	"testing"
	"time"

	"dfs/internal/bubble"
	"dfs/internal/dfserr"
	"dfs/internal/vfs/vfstest"
)

// A sector that is needed to open a log is unreadable. For a minute that counts as transient; then
// the log is corrupt, and can be deleted.
func TestUnreadableLog(t *testing.T) {
	for _, at := range []int64{0, 50_300} {
		for _, passes := range []bool{false, true} {
			t.Run(fmt.Sprintf("at %d, passes %v", at, passes), func(t *testing.T) {
				bubble.Test(t, func(t *testing.T) { unreadableLog(t, at, passes) })
			})
		}
	}
}

func unreadableLog(t *testing.T, at int64, passes bool) {
	in := vfstest.NewInject(formatted(t, vfstest.NewMem()))
	s := openStore(t, in, testOptions())
	filled(t, s, 1, 100_000)
	must(t, replica(t, s, 1).Sync())
	s.Kill() // so that no footer is written
	s = openStore(t, in, testOptions())
	var well atomic.Bool
	in.SetFaults(func(op vfstest.Op) *vfstest.Fault {
		if op.Kind == vfstest.OpRead && op.Name == chunkFile(1) && !well.Load() && op.Off <= at && at < op.Off+int64(op.Len) {
			return &vfstest.Fault{}
		}
		return nil
	})
	for range 3 {
		wantErr(t, s.Delete(1, 1), dfserr.ErrDiskFailed)
		wantErr(t, s.Discard(1, 1, time.Hour), dfserr.ErrDiskFailed)
		time.Sleep(unreadableTimeout / 3)
	}
	if well.Store(passes); passes {
		readAll(t, replica(t, s, 1))
		return
	}
	_, err := replica(t, s, 1).ReadAt(0, 1000)
	wantErr(t, err, dfserr.ErrCorrupt)
	must(t, s.Delete(1, 1))
	if _, err := in.Stat(chunkFile(1)); !errors.Is(err, fs.ErrNotExist) {
		t.Errorf("the log of a deleted replica: %v", err)
	}
}

// Opening a log reads the bytes after its last record. An unreadable sector there is found while
// the replica can still be repaired, not at the next start.
func TestUnreadableAfterLog(t *testing.T) {
	for _, what := range []string{"room", "footer"} {
		t.Run(what, func(t *testing.T) {
			in := vfstest.NewInject(formatted(t, vfstest.NewMem()))
			s := openStore(t, in, testOptions())
			r, err := s.Create(testChunk, 1)
			must(t, err)
			syncedAppends(t, r, 50)
			if what == "footer" {
				must(t, s.Close())
				r = replica(t, openStore(t, in, testOptions()), testChunk)
			}
			must(t, r.Verify(t.Context(), nil))
			last := fileSize(t, in) - 1
			if last < r.open.x.end {
				t.Fatalf("the log has no %s", what)
			}
			in.SetFaults(func(op vfstest.Op) *vfstest.Fault {
				if op.Kind == vfstest.OpRead && op.Name == chunkFile(testChunk) && op.Off+int64(op.Len) > last {
					return &vfstest.Fault{}
				}
				return nil
			})
			wantErr(t, r.Verify(t.Context(), nil), dfserr.ErrCorrupt)
		})
	}
}
