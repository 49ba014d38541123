package replicas

import (
	"testing"
	"time"

	"dfs/internal/dfs"
	"dfs/master/cluster"
)

func TestFullScanWaitsWhileReportsArrive(t *testing.T) {
	for name, c := range map[string]struct {
		outstanding []int // live servers that have not reported, every 20 s
		waits       int   // the number of times that the scan is postponed
	}{
		"all have reported":        {[]int{0}, 0},
		"slow progress":            {[]int{5, 4, 3, 2, 1, 0}, 5},
		"one never reports":        {[]int{2, 1, 1, 1, 1}, 3},
		"servers restart for ever": {[]int{1, 2, 1, 2, 1}, 2},
	} {
		var w reportWatch
		waits, now := 0, time.Unix(1, 0)
		for _, n := range c.outstanding {
			states := serverStates{100: {State: cluster.Dead}, 101: {State: cluster.Live, Reported: true}}
			for id := range dfs.ServerID(n) {
				states[id] = cluster.Server{State: cluster.Live}
			}
			if !w.postpones(states, now) {
				break
			}
			waits, now = waits+1, now.Add(20*time.Second)
		}
		if waits != c.waits {
			t.Errorf("%s: postponed %d times, want %d", name, waits, c.waits)
		}
	}
}
