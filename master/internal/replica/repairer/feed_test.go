package repairer

import (
	"testing"
)

func TestFeedsNeedNoScan(t *testing.T) {
	table(t, map[string]int{
		"large: whole whole dead":     1,
		"large: whole whole corrupt":  1,
		"large: whole whole draining": 1,
		"large: whole away":           0,
		"whole whole dead":            0,
	}, (*fixture).startFeeds)
}

// startFeeds runs feedLoop for one tick, and returns the number of tasks.
func (f *fixture) startFeeds() int {
	f.updatePlacer()
	f.Go(f.r.feedLoop)
	f.Sleep(repairTick)
	return f.queued()
}

func TestFeedStartsAgainAfterAChange(t *testing.T) {
	with(t, "large: whole whole dead", func(f *fixture) {
		f.command()
		expect(f, "tasks for a chunk that is being copied", f.startFeeds(), 0)
		f.AddChunk(1, 2, 3)
		f.Sleep(repairTick)
		expect(f, "tasks without a change", f.queued(), 0)
		f.r.Wake()
		f.Sleep(repairTick)
		expect(f, "tasks after a change", f.queued(), 1)
	})
}

func TestUrgentFeedTakesChunksOfSeveralLostServers(t *testing.T) {
	with(t, "large: whole corrupt corrupt", func(f *fixture) {
		f.r.Defects.Update(f.AddChunk(1, 2, 4), 2, DefectCorrupt, 0)
		var feeds [feedKinds]feed
		f.r.updateFeeds(&feeds)
		f.Must(f.r.advance(&feeds[feedUrgent], feedUrgent))
		expect(f, "urgent tasks", f.queued(), 1)
		expect(f, "all tasks", f.startFeeds(), 2)
	})
}
