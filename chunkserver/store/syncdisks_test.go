package store

import (
	"context"
	"errors"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"dfs/internal/bubble"
	"dfs/internal/dfs"
	"dfs/internal/dfserr"
	"dfs/internal/suite/loopdisk"
	"dfs/internal/vfs"
	"dfs/internal/vfs/vfstest"
)

const writtenLogs = 40

// writeLogs creates writtenLogs replicas, and syncs none.
func writeLogs(t *testing.T, s *Store) (replicas []*Replica) {
	for i := range writtenLogs {
		r, err := s.Create(testChunk+dfs.ChunkID(i), 5)
		must(t, err)
		next(t, r, write(0, fill(byte(i), 5000)))
		replicas = append(replicas, r)
	}
	return replicas
}

// wantLogs checks that a disk has all that writeLogs has written.
func wantLogs(t *testing.T, fsys vfs.FS) {
	t.Helper()
	s, intact := openStore(t, fsys, testOptions()), 0
	for _, id := range s.Chunks() {
		if st, err := replica(t, s, id).State(); err == nil && st.Length == 5000 {
			intact++
		}
	}
	if intact != writtenLogs {
		t.Errorf("%d of %d logs have survived", intact, writtenLogs)
	}
}

func diskAt(t *testing.T, dir string) *vfs.Disk {
	d, err := vfs.OS(dir)
	must(t, err)
	t.Cleanup(func() { d.Close() })
	return d
}

// The logs shared a syncfs, which does not reach a FUSE file system.
func TestSyncBatchedOnMergerfs(t *testing.T) {
	device := loopdisk.Mergerfs(t)
	s := openStore(t, formatted(t, diskAt(t, device.Dir)), testOptions())
	device.Sync()
	var wg sync.WaitGroup
	for _, r := range writeLogs(t, s) {
		wg.Go(func() {
			if err := r.SyncBatched(); err != nil {
				t.Error(err)
			}
		})
	}
	wg.Wait()
	wantLogs(t, diskAt(t, device.Crash()))
}

// A stop counted as clean after a syncfs that had done nothing.
func TestStopOnMergerfsIsNotClean(t *testing.T) {
	fsys := formatted(t, diskAt(t, loopdisk.Mergerfs(t).Dir))
	s := openStore(t, fsys, testOptions())
	must(t, s.PersistBootID())
	must(t, s.Close())
	if id := s.disks[0].readBootID(); id != fsys.Boot() {
		t.Errorf("the disk has the boot id %q", id)
	}
}

func TestSyncDisksOnMergerfs(t *testing.T) {
	device := loopdisk.Mergerfs(t)
	must(t, reopenAfterKill(t, formatted(t, diskAt(t, device.Dir))).SyncDisks(t.Context()))
	wantLogs(t, diskAt(t, device.Crash()))
}

// reopenAfterKill opens a store whose previous process has left unsynced logs.
func reopenAfterKill(t *testing.T, fsys vfs.FS) *Store {
	s := openStore(t, fsys, testOptions())
	writeLogs(t, s)
	s.Kill()
	return openStore(t, fsys, testOptions())
}

// Without syncfs, SyncDisks synced nothing. In each case, operations of one kind on the logs and
// their directories fail during the first minute.
func TestSyncDisksWithoutSyncfs(t *testing.T) {
	for name, c := range map[string]struct {
		kind      vfstest.OpKind
		err, want error
		timeout   time.Duration
	}{
		"no fault":                {timeout: time.Hour},
		"no descriptor to open":   {vfstest.OpOpen, syscall.EMFILE, nil, time.Hour},
		"no descriptor to list":   {vfstest.OpReadDir, syscall.EMFILE, nil, time.Hour},
		"the server stops":        {vfstest.OpOpen, syscall.EMFILE, context.DeadlineExceeded, time.Second},
		"a log cannot sync":       {vfstest.OpSync, vfstest.NoSpace, dfserr.ErrDiskFailed, time.Hour},
		"a directory cannot sync": {vfstest.OpSyncDir, vfs.ErrIO, dfserr.ErrDiskFailed, time.Hour},
	} {
		t.Run(name, func(t *testing.T) {
			bubble.Test(t, func(t *testing.T) {
				mem := formattedDisk(t)
				disk := vfstest.NewInject(mem)
				s, began := reopenAfterKill(t, disk), time.Now()
				disk.SetFaults(func(op vfstest.Op) *vfstest.Fault {
					switch {
					case op.Kind == vfstest.OpSyncAll:
						return &vfstest.Fault{Err: errors.ErrUnsupported}
					case op.Kind == c.kind && strings.HasPrefix(op.Name, chunksDir) && time.Since(began) < time.Minute:
						return &vfstest.Fault{Err: c.err}
					}
					return nil
				})
				ctx, cancel := context.WithTimeout(t.Context(), c.timeout)
				defer cancel()
				wantErr(t, s.SyncDisks(ctx), c.want)
				if s.HasFailedDisk() != errors.Is(c.want, dfserr.ErrDiskFailed) {
					t.Errorf("the store has %+v", s.Usage())
				}
				if c.want == nil {
					wantLogs(t, mem.CrashKeepNothing())
				}
			})
		})
	}
}
