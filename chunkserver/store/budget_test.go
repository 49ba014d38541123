package store

import (
	"context"
	"fmt"
	"sync"
	"testing"
	"time"

	"dfs/internal/bubble"
	"dfs/internal/dfs"
	"dfs/internal/vfs"
	"dfs/internal/vfs/vfstest"
)

// Two jobs together transfer what takes a hard disk 0.15 s.
func TestBackgroundWorkKeepsToItsShare(t *testing.T) {
	const ms = time.Millisecond
	for name, tc := range map[string]struct {
		share             dfs.Share
		probe, idle, want time.Duration
	}{
		"a repair":         {dfs.ShareRepair, 10 * ms, 0, 500 * ms},
		"a move":           {dfs.ShareMove, 10 * ms, 0, 1000 * ms},
		"no redundancy":    {dfs.ShareUrgent, 10 * ms, 0, 333 * ms},
		"raised limits":    {dfs.ShareAll, 10 * ms, 0, 0},
		"an unknown share": {9, 10 * ms, 0, 0},
		"no clients":       {dfs.ShareMove, 10 * ms, clientsLinger, 0},
		"an SSD":           {dfs.ShareMove, ms, 0, 125 * ms},
		"a long queue":     {dfs.ShareRepair, time.Second, 0, 500 * ms},
	} {
		bubble.Test(t, func(t *testing.T) {
			_, s := onHardDisk(t)
			s.disks[0].latency.last = []time.Duration{tc.probe}
			r := streamed(t, s, testChunk, 1, 1)
			time.Sleep(tc.idle)
			began := time.Now()
			var wg sync.WaitGroup
			for range 2 {
				wg.Go(func() { must(t, r.Spend(t.Context(), tc.share, 12e6)) })
			}
			wg.Wait()
			must(t, r.Spend(t.Context(), tc.share, 0))
			if got := time.Since(began).Round(ms); got != tc.want {
				t.Errorf("%s: the work takes %v, want %v", name, got, tc.want)
			}
		})
	}
}

func TestRepairsDoNotWaitForMoves(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		_, s := onHardDisk(t)
		s.disks[0].latency.last = []time.Duration{hardDiskProbe}
		r := streamed(t, s, testChunk, 1, 1)
		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		must(t, r.Spend(ctx, dfs.ShareMove, dfs.GiB))
		must(t, r.Spend(ctx, dfs.ShareRepair, 1))
		wantErr(t, r.Spend(ctx, dfs.ShareMove, 1), context.DeadlineExceeded)
	})
}

func TestOneBudgetForEachWorkingDevice(t *testing.T) {
	var disks []Disk
	for i, device := range []string{"failed", "a", "a", "b", "", ""} {
		disks = append(disks, Disk{Name: fmt.Sprint("/disk", i), FS: vfstest.NewMem(), Device: device})
		must(t, Format(disks[i], Identity{Cluster: testCluster, Server: testServer, Disk: uint64(i + 1)}))
	}
	s, err := Open(t.Context(), disks, testOptions())
	must(t, err)
	defer s.Kill()
	_ = s.disks[0].markFailed("write", vfs.ErrIO)
	if got := s.Budgets(); got != 4 {
		t.Errorf("got %d budgets, want 4", got)
	}
}
