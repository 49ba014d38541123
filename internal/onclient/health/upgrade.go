package health

import (
	"fmt"
	"slices"

	"dfs/client"
	"dfs/internal/wording"
)

// upgrade notes the next step of an unfinished upgrade (docs/admin/upgrading.md). Servers of
// different releases work together, so that is no problem.
func (v *Verdict) upgrade(r *client.ClusterReport, masters []client.MasterInfo) {
	if len(masters) == 0 {
		return
	}
	const unfinished = "the upgrade is unfinished: "
	release, supported := masters[0].Software, masters[0].Level
	var releases, others []string
	for _, m := range masters {
		supported = min(supported, m.Level)
		releases = append(releases, m.Name+" "+m.Software)
	}
	for _, s := range r.Servers {
		if s.State == "live" && s.Software != release {
			others = append(others, s.Addr)
		}
	}
	switch {
	case slices.ContainsFunc(masters, func(m client.MasterInfo) bool { return m.Software != release }):
		v.note(unfinished + "the masters run different releases (" + abbreviate(releases) + "), so restart those with the old one, one at a time")
	case r.Level < supported:
		v.note(fmt.Sprintf("%srun 'dfs admin masters lead' to raise the apply level from %d to %d", unfinished, r.Level, supported))
	case len(others) > 0:
		v.note(fmt.Sprintf("%srestart %s with the masters' release, one at a time (%s)", unfinished, wording.Count(len(others), "chunkserver"), abbreviate(others)))
	}
}
