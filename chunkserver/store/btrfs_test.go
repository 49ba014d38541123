package store

import (
	"fmt"
	"testing"

	"dfs/internal/dfs"
	"dfs/internal/suite/loopdisk"
	"dfs/internal/vfs"
)

// roomyDisk claims the free space that allocating ahead needs.
type roomyDisk struct{ *vfs.Disk }

func (roomyDisk) Usage() (total, free int64, err error) {
	return 4 * allocMinFree, 4 * allocMinFree, nil
}

func btrfsStore(t *testing.T) (s *Store, used func() int64) {
	disk := loopdisk.Btrfs(t)
	fsys, err := vfs.OS(disk.Dir)
	must(t, err)
	t.Cleanup(func() { must(t, fsys.Close()) })
	opts := testOptions()
	opts.PackLeast = 1
	return openStore(t, formatted(t, roomyDisk{fsys}), opts), func() int64 {
		disk.Sync()
		total, free, err := fsys.Usage()
		must(t, err)
		return total - free
	}
}

func TestBtrfsCompressesLogs(t *testing.T) {
	s, used := btrfsStore(t)
	var text []byte
	for i := 0; len(text) < dfs.MiB; i++ {
		text = fmt.Appendf(text, "12:00:%02d request %d has been served\n", i%60, i)
	}
	before := used()
	r, err := s.Create(testChunk, 1)
	must(t, err)
	for i := range int64(33) {
		next(t, r, write(i*dfs.MiB, text[:dfs.MiB]))
	}
	if got := (used() - before) / dfs.MiB; got > 8 {
		t.Errorf("33 MiB of text take %d MiB", got)
	}
}

func TestBtrfsGetsNoZerosAndNoPacks(t *testing.T) {
	s, _ := btrfsStore(t)
	r, err := s.Create(testChunk, 1)
	must(t, err)
	for i := range int64(2 * preallocAfterSyncs) {
		next(t, r, write(i, []byte{1}))
		must(t, r.Sync())
	}
	if end := r.logIfOpen().preallocEnd; end != 0 {
		t.Errorf("the log has zeros up to %d", end)
	}
	s.CloseUnused()
	for range 3 {
		s.PackIdle(t.Context(), s.disks[0].Name)
	}
	if r.packed.Load() != nil {
		t.Error("the log is packed")
	}
}
