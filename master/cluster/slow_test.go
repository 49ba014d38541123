package cluster

import (
	"testing"
	"time"

	"dfs/internal/dfs"
)

// TestSlowDisks checks that a disk is slow if its latency is high and ten times the typical one,
// and that a server is slow if it has no other disk to write to.
func TestSlowDisks(t *testing.T) {
	const ms = time.Millisecond
	for _, c := range []struct {
		name  string
		disks [][]time.Duration // by server; negative: failed
		slow  []int             // slow disks by server
		all   bool              // the first server is slow
	}{
		{"one of three", [][]time.Duration{{2000 * ms}, {20 * ms}, {30 * ms}}, []int{1, 0, 0}, true},
		{"one of two", [][]time.Duration{{2000 * ms}, {20 * ms}}, []int{1, 0}, true},
		{"nobody to compare with", [][]time.Duration{{2000 * ms}, {0}}, []int{0, 0}, false},
		{"all are busy", [][]time.Duration{{5000 * ms}, {2000 * ms}, {900 * ms}}, []int{0, 0, 0}, false},
		{"spinning beside solid", [][]time.Duration{{100 * ms}, {1 * ms}, {1 * ms}}, []int{0, 0, 0}, false},
		{"it has another disk", [][]time.Duration{{2000 * ms, 20 * ms}, {20 * ms}}, []int{1, 0}, false},
		{"its other one has failed", [][]time.Duration{{2000 * ms, -1}, {20 * ms}}, []int{1, 0}, true},
	} {
		s := New(Config{}, epoch())
		for i, disks := range c.disks {
			var b Beat
			for _, takes := range disks {
				b.Disks = append(b.Disks, Disk{SyncLatency: takes, Failed: takes < 0})
			}
			if _, err := s.Register(hello(dfs.ServerID(i+1), 1), b, epoch()); err != nil {
				t.Fatal(err)
			}
		}
		s.Tick(epoch())
		for i, v := range s.Snapshot(epoch()) {
			if len(v.SlowDisks) != c.slow[i] || v.Slow() != (c.all && i == 0) {
				t.Errorf("%s: server %d has %d slow disks, slow: %v", c.name, i+1, len(v.SlowDisks), v.Slow())
			}
		}
	}
}
