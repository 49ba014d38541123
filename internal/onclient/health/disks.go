package health

import (
	"fmt"

	"dfs/client"
	"dfs/internal/wording"
)

// AbsentDiskHint says what to do about the result of AbsentDisks.
const AbsentDiskHint = "Such a disk may still have the data. Try to bring it back before you revert or remove a file."

// AbsentDisks describes the disks of a chunkserver that have failed or may not be mounted.
func AbsentDisks(r *client.ClusterReport, s client.ServerReport) (texts []string) {
	for _, d := range r.Disks[s.Server] {
		if d.Failed {
			texts = append(texts, fmt.Sprintf("the disk %s of %s has failed", d.Dir, s.Addr))
		} else if d.Unmounted {
			texts = append(texts, fmt.Sprintf("the disk %s of %s may not be mounted", d.Dir, s.Addr))
		}
	}
	return texts
}

// addDamage is add for data that an absent disk may have. An unmounted disk is no finding by
// itself, because a directory that was added or emptied on purpose looks the same.
func (v *Verdict) addDamage(r *client.ClusterReport, f finding, extent int64, what, hint string, advice ...Step) {
	var disks []string
	for _, s := range r.Servers {
		disks = append(disks, AbsentDisks(r, s)...)
	}
	if len(disks) > 0 {
		what, advice = what+", and "+abbreviate(disks), append([]Step{{Text: AbsentDiskHint}}, advice...)
	}
	v.add(f, extent, what, hint, advice...)
}

// scrubs checks that the scrubbers of the given chunkservers keep up.
func (v *Verdict) scrubs(r *client.ClusterReport, servers []client.ServerReport) {
	var late []string
	for _, s := range servers {
		for _, d := range r.Disks[s.Server] {
			if d.ScrubOverdue && s.State == "live" {
				late = append(late, s.Addr+" "+d.Dir)
			}
		}
	}
	if len(late) > 0 {
		v.add(scrubsOverdue, int64(len(late)), fmt.Sprintf("scrub overdue on %s (%s)", wording.Count(len(late), "disk"), abbreviate(late)), "",
			Step{
				"Corruption there stays unnoticed for longer. After a long downtime, wait for the round to end. " +
					"Otherwise raise scrub_rate on the disk's machine, or scrub_interval if the disk is always busy.",
				"dfs config show chunkserver",
			})
	}
}
