package scrub

import (
	"context"
	"sync"
	"testing"
	"time"

	"dfs/chunkserver/store"
	"dfs/internal/dfs"
)

// A small replica counts as 13 ms of a hard disk.
func TestScrubbingComesLast(t *testing.T) {
	for name, tc := range map[string]struct {
		beside dfs.Share
		age    time.Duration
		want   int // replicas in 20 s
	}{
		"alone":           {dfs.ShareClient, week, replicas},
		"beside a repair": {dfs.ShareRepair, week, 31},
		"beside a move":   {dfs.ShareMove, week, 31},
		"overdue":         {dfs.ShareAll, 2 * week, 153},
	} {
		withSmallReplicas(t, func(t *testing.T, st *store.Store, _ *seeking) {
			for range 5 {
				st.ProbeDisks()
				time.Sleep(time.Second)
			}
			must(t, st.SaveScrubPosition("d", store.ScrubPosition{StartAt: time.Now().Add(-tc.age)}))
			rep, err := st.Replica(1)
			must(t, err)
			var wg sync.WaitGroup
			defer wg.Wait()
			ctx, cancel := context.WithCancel(t.Context())
			defer cancel()
			wg.Go(func() {
				for pause(ctx, time.Second) {
					_ = rep.Spend(ctx, tc.beside, dfs.FrameSize)
				}
			})
			ids, _ := scrubFor(t, st, settleTime+20*time.Second, Options{Interval: week})
			if got := min(replicas, len(ids)); got < tc.want-3 || got > tc.want+3 {
				t.Errorf("%s: %d replicas were verified, want %d", name, got, tc.want)
			}
		})
	}
}
