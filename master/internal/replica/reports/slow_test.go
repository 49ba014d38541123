package reports

import (
	"testing"
	"time"

	"dfs/internal/dfs"
	dfsv1 "dfs/proto/dfs/v1"
)

func TestDegradedDiskInHeartbeat(t *testing.T) {
	yes, no := true, false
	for name, c := range map[string]struct {
		takes time.Duration
		says  *bool
		want  bool
	}{
		"degraded": {dfs.SlowDiskTime / 2, &yes, true},
		"busy":     {dfs.SlowDiskTime, &no, false},
	} {
		disk := &dfsv1.DiskUsage{TakesUs: c.takes.Microseconds(), Degraded: c.says, ActiveChunks: make([]uint64, dfs.MaxActiveChunks+1)}
		got := beatOf(&dfsv1.HeartbeatRequest{Disks: []*dfsv1.DiskUsage{disk}}).Disks[0]
		if got.Degraded != c.want || len(got.Active) != dfs.MaxActiveChunks {
			t.Errorf("%s: degraded is %v, with %d active chunks", name, got.Degraded, len(got.Active))
		}
	}
}
