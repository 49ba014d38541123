package health

import (
	"maps"
	"slices"
	"time"

	"dfs/client"
	"dfs/internal/wording"
)

// clocks warns of machines whose clocks are off, and of deletions that wait for a reliable time.
func (v *Verdict) clocks(r *client.ClusterReport) {
	var names []string
	for _, machine := range slices.Sorted(maps.Keys(r.WrongClocks)) {
		by, way := r.WrongClocks[machine], " ahead"
		if by < 0 {
			way = " behind"
		}
		names = append(names, machine+" is "+wording.Interval(by.Abs().Round(time.Minute))+way)
	}
	if len(names) > 0 {
		v.add(clocksWrong, int64(len(names)), wording.Count(len(names), "clock")+" off the cluster's time ("+abbreviate(names)+")", "",
			Step{"Synchronize the clocks. Check these machines, and that of the leader.", "timedatectl"})
	}
	if r.TimeDoubt != "" && !r.SafeMode { // a new leader has not heard the others yet
		v.add(timeInDoubt, 1, "deletions by age are paused: "+r.TimeDoubt, "",
			Step{"Start the servers that are down, and check the clocks. After a jump or a restore, the trash waits for one trash_interval; " +
				"'dfs expunge -immediate' does not wait.", "timedatectl"})
	}
}
