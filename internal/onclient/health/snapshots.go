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
