package store

import (
	"sync"
	"testing"

	"dfs/internal/dfs"
	"dfs/internal/suite/loopdisk"
	"dfs/internal/vfs"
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
