package health

import (
	"fmt"

	"dfs/client"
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
