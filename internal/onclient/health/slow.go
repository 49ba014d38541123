package health

import (
	"fmt"
	"slices"
	"strings"

	"dfs/client"
	"dfs/internal/dfs"
	"dfs/internal/wording"
)

// SlowDiskHint says what to do about a disk that takes much longer than the others.
const SlowDiskHint = "replace the disk, or check what else is using it"

// SlowDisks returns the slow disks of one chunkserver.
func SlowDisks(r *client.ClusterReport, server client.ServerID) []client.SlowDisk {
	return slices.DeleteFunc(slices.Clone(r.SlowDisks), func(d client.SlowDisk) bool { return d.Server != server })
}

// holdsUpAllWrites reports whether each new chunk needs a slow part of a server, although writes
// would go on without that server.
func holdsUpAllWrites(r *client.ClusterReport, s client.ServerReport) bool {
	slow := s.SlowLink != "" || len(SlowDisks(r, s.Server)) >= max(1, len(r.Disks[s.Server])-s.FailedDisks)
	return slow && !s.ReadOnly && !s.Draining && Takers(r) == dfs.DefaultReplication && dfs.MinReplicas(dfs.DefaultReplication, r.MinReplicas) < Takers(r)
}

// slowParts names the slow disks and links of the given chunkservers.
func (v *Verdict) slowParts(r *client.ClusterReport, servers []client.ServerReport) {
	var disks, links []string
	var stop []Step
	for _, s := range servers {
		if s.State != "live" {
			continue
		}
		for _, d := range SlowDisks(r, s.Server) {
			disks = append(disks, strings.TrimSuffix(s.Addr+" "+d.Dir+": "+d.Evidence, ": "))
		}
		if s.SlowLink != "" {
			links = append(links, s.Addr+": "+s.SlowLink)
		}
		if stop == nil && holdsUpAllWrites(r, s) {
			text := "Every write waits for " + s.Addr + ", because no other chunkserver can take its replicas. " +
				"Stop it until it is repaired, if you can do with one replica fewer meanwhile."
			stop = []Step{orLocal(s.Addr, Step{text, "systemctl stop dfs-chunkserver"}, text)}
		}
	}
	if len(disks) > 0 {
		v.add(disksSlow, int64(len(disks)), fmt.Sprintf("%s (%s)", wording.Count(len(disks), "slow disk"), abbreviate(disks)), ": "+SlowDiskHint,
			append(stop, Step{
				"Clients use other disks where they can. " +
					"On the disk's machine, check what else is using the disk, and read the kernel log. Replace the disk if it is failing.",
				"journalctl -k -n 50",
			})...)
	}
	if len(links) > 0 {
		v.add(linksSlow, int64(len(links)), fmt.Sprintf("%s (%s)", wording.Count(len(links), "slow link"), abbreviate(links)), "",
			append(stop, Step{
				"Clients use other chunkservers where they can. " +
					"On that machine, check the speed and the errors of the network interface, and then its cable and its switch port. " +
					"A machine that swaps or lacks CPU time looks the same.",
				"ip -s link",
			})...)
	}
}
