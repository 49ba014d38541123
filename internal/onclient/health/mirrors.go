package health

import (
	"fmt"
	"path"
	"strconv"
	"time"

	"dfs/client"
	"dfs/internal/wording"
)

// mirrors warns of copies that do not follow their sources, and of the snapshots that a source
// keeps for such copies. The report names them only for administrators and monitors.
func (v *Verdict) mirrors(r client.MirrorReport) {
	var lagging, stopped, outdated, old []string
	for _, m := range r.Examples {
		if m.Partial != nil {
			for _, e := range m.Partial.Outdated {
				outdated = append(outdated, strconv.Quote(path.Join(m.Path, e.Path)))
			}
		}
		switch lag := m.Lag.Round(time.Second); {
		case m.Stopped != "":
			stopped = append(stopped, fmt.Sprintf("%q: %q", m.Path, m.Stopped))
		case m.Partial != nil && m.Lag <= m.MaxLag:
		case m.Failure != "":
			lagging = append(lagging, fmt.Sprintf("%q by %v: %q", m.Path, lag, m.Failure))
		default:
			lagging = append(lagging, fmt.Sprintf("%q by %v", m.Path, lag))
		}
	}
	for _, snapshot := range r.OldPaths {
		old = append(old, strconv.Quote(snapshot))
	}
	warn := func(f finding, n int64, what string, names []string, advice Step) {
		if len(names) > 0 {
			what += " (" + abbreviate(names) + ")"
		}
		if n > 0 {
			v.add(f, n, what, "", advice)
		}
	}
	warn(mirrorsLagging, r.Lagging, wording.Count(r.Lagging, "mirror")+" lagging", lagging,
		Step{"Check that the timer runs and reaches the source. List the mirrors with their last errors as an administrator.", "dfs mirror status"})
	warn(mirrorsStopped, r.Stopped, wording.Count(r.Stopped, "mirror")+" stopped", stopped,
		Step{"The copy and its history stay. If the source has the right data, continue with 'dfs mirror add --adopt SOURCE DIR'. " +
			"If the copy has, run 'dfs mirror promote DIR'. List the reasons first.", "dfs mirror status"})
	warn(mirrorsOutdated, r.Partial, wording.Count(r.Partial, "mirror")+" with outdated entries", outdated,
		Step{"The other files are mirrored, but a plain promotion returns to the last complete round. " +
			"Repair or delete these entries at the source. List them with their reasons first.", "dfs mirror status"})
	warn(mirrorSnapshotsOld, r.OldSnapshots, wording.Count(r.OldSnapshots, "old mirror snapshot"), old,
		Step{"They keep the data of deleted files. Repair the mirror in the other cluster. If it has ended, or no failback needs them, delete them.", "dfs snapshot ls"})
}
