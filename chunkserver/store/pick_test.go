package store

import (
	"fmt"
	"testing"

	"dfs/internal/dfs"
	"dfs/internal/vfs/vfstest"
)

func TestNewLogsSpread(t *testing.T) {
	for name, tc := range map[string]struct{ freeMiB, percent []int }{
		"similar disks":   {[]int{16000, 16000, 16000, 20000}, []int{24, 24, 24, 29}},
		"a new disk":      {[]int{4000, 4000, 4000, 36000}, []int{11, 11, 11, 67}},
		"one nearly full": {[]int{2000, 900, 2000}, []int{50, 0, 50}},
		"all nearly full": {[]int{300, 900, 500}, []int{0, 100, 0}},
	} {
		t.Run(name, func(t *testing.T) {
			var disks []Disk
			for i, free := range tc.freeMiB {
				mem := vfstest.NewMem()
				mem.SetCapacity(int64(free) * dfs.MiB)
				disks = append(disks, Disk{Name: fmt.Sprint("/disk", i), FS: mem})
				must(t, Format(disks[i], Identity{Cluster: testCluster, Server: testServer, Disk: uint64(i + 1)}))
			}
			s, err := Open(t.Context(), disks, testOptions())
			must(t, err)
			defer s.Kill()
			for i := range dfs.ChunkID(100) {
				_, err := s.Create(testChunk+i, 1)
				must(t, err)
			}
			for i, u := range s.Usage() {
				if off := u.Replicas - tc.percent[i]; off < -2 || off > 2 {
					t.Errorf("disk %d has %d of 100 logs, want about %d", i, u.Replicas, tc.percent[i])
				}
			}
		})
	}
}
