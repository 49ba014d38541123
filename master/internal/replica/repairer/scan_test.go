package repairer

import (
	"testing"
	"testing/synctest"
	"time"

	"dfs/internal/dfs"
	"dfs/master/internal/replica/cluster"
	"dfs/master/internal/replica/fleet"
	"dfs/master/internal/replica/placement"
	"dfs/master/internal/replica/repairplan"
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
			states := fleet.States{100: {State: cluster.Dead}, 101: {State: cluster.Live, Reported: true}}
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

func TestFindingsAreLoggedOnceAMinute(t *testing.T) {
	type counts = map[repairplan.Problem]int64
	var l findingsLog
	now := time.Unix(1, 0)
	for i, scan := range []struct {
		after time.Duration
		found counts
		want  string
	}{
		{0, nil, ""},
		{time.Second, counts{repairplan.NoTarget: 2, repairplan.Missing: 1}, "missing: 1, no target: 2"},
		{time.Second, counts{repairplan.NoTarget: 3}, ""},
		{time.Minute, counts{repairplan.NoTarget: 3}, "no target: 3"},
		{time.Hour, counts{repairplan.NoTarget: 3}, ""},
		{time.Hour, nil, ""},
		{time.Second, counts{repairplan.NoTarget: 3}, "no target: 3"},
	} {
		if now = now.Add(scan.after); l.due(scan.found, now) != scan.want {
			t.Errorf("scan %d does not log %q", i, scan.want)
		}
	}
}

func TestPauseBetweenScansEndsWithALargeRepair(t *testing.T) {
	const pause = 10*time.Minute + time.Millisecond
	for name, c := range map[string]struct {
		examined, copies int64
		queued           bool
		want             time.Duration
	}{
		"nothing was copied":        {examined: 0, copies: 0, want: pause},
		"few copies for a big scan": {examined: 100_000, copies: 50, want: pause},
		"the repair has ended":      {examined: 100_000, copies: 90_000, want: repairTick},
		"the repair goes on":        {examined: 100_000, copies: 90_000, queued: true, want: pause},
	} {
		synctest.Test(t, func(t *testing.T) {
			r := &Repairer{coverage: coverage{examined: c.examined, copies: c.copies}}
			placer := placement.NewPlacer(nil, placement.Options{})
			placer.Update([]placement.Node{{ID: 1, Weight: 1}, {ID: 2, Weight: 1}})
			r.planner = repairplan.New(placer, repairplan.Limits{})
			if c.queued {
				r.planner.Observe(repairplan.Chunk{ID: 1, Want: 3, Members: []repairplan.Replica{{Server: 1, Health: repairplan.Good}}})
			}
			began := time.Now()
			if err := r.rest(t.Context(), pause); err != nil || time.Since(began) != c.want {
				t.Errorf("%s: rested %v (error %v), want %v", name, time.Since(began), err, c.want)
			}
		})
	}
}
