package health

import (
	"fmt"
	"strconv"

	"dfs/client"
	"dfs/internal/wording"
)

// snapshots warns of schedules that keep failing. The report names them only for administrators and
// monitors.
func (v *Verdict) snapshots(r *client.ClusterReport) {
	if r.Snapshots == nil || r.Snapshots.FailingRules == 0 {
		return
	}
	what := wording.Count(r.Snapshots.FailingRules, "snapshot schedule") + " failing"
	var names []string
	for _, dir := range r.Snapshots.Failing {
		for _, rule := range dir.Rules {
			names = append(names, fmt.Sprintf("%s every %v: %s", strconv.Quote(dir.Path), rule.Every, strconv.Quote(rule.Failure)))
		}
	}
	if len(names) > 0 {
		what += " (" + abbreviate(names) + ")"
	}
	v.add(schedulesFailing, r.Snapshots.FailingRules, what, "",
		Step{"Remove the cause. The leader keeps trying, and the existing snapshots stay. List the schedules and their errors as an administrator.", "dfs snapshot ls"})
}

// history warns if removed files may not come back.
func (v *Verdict) history(r *client.ClusterReport) {
	if n := r.LostInHistory; n > 0 {
		v.add(historyDamaged, n, wording.Count(n, "chunk")+" that only history has cannot be read", "",
			Step{"No live file is affected. Bring back any chunkserver that is down, or wait until that history ends.", "dfs admin servers"},
			Step{"If the chunks will not return, you can end the warning by deleting all history.", "dfs snapshot history clear"})
	}
	switch h := r.History(); {
	case h == nil:
	case h.GaveWay != "":
		v.add(historyMissing, 1, "history has given way, because "+h.GaveWay, "",
			Step{"Free or add space. The leader then takes history again, and the warning ends within an hour.", "dfs admin disks"},
			Step{"If the cluster will stay this full, turn history off.", "dfs snapshot history off"})
	case h.OverdueRules > 0:
		v.add(historyMissing, h.OverdueRules, "no history could be taken for an hour", "",
			Step{"See why as an administrator. The usual cause is a slow disk, because history pauses writers for at most a second.", "dfs snapshot history"})
	}
}
