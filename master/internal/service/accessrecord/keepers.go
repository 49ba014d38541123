package accessrecord

import (
	"cmp"
	"slices"

	"dfs/master/internal/replica/cluster"
)

const (
	// maxKeepers bounds the chunkservers that get a record, so that a login costs the same in any
	// cluster. The loss of that many would also take files with it.
	maxKeepers = 16
	// minCopies is how many must have a record before a call may rely on it, as for a write.
	minCopies = 2
)

// chooseKeepers returns those of the connected servers that get the record, spread over the racks
// and the machines. The choice changes only with the servers.
func chooseKeepers(servers []cluster.Server) []cluster.Server {
	servers = slices.DeleteFunc(slices.Clone(servers), func(s cluster.Server) bool { return !s.HasStream })
	slices.SortFunc(servers, func(a, b cluster.Server) int { return cmp.Compare(a.ID, b.ID) })
	servers = interleave(servers, func(s cluster.Server) string { return s.Machine })
	servers = interleave(servers, func(s cluster.Server) string { return s.Rack })
	return servers[:min(len(servers), maxKeepers)]
}

// interleave returns the first server of each domain, then the second of each, and so on.
func interleave(servers []cluster.Server, domain func(cluster.Server) string) []cluster.Server {
	var turns [][]cluster.Server
	seen := map[string]int{}
	for _, s := range servers {
		turn := seen[domain(s)]
		if seen[domain(s)]++; turn == len(turns) {
			turns = append(turns, nil)
		}
		turns[turn] = append(turns[turn], s)
	}
	return slices.Concat(turns...)
}

// copiesNeeded returns how many of some servers must have a record. Dead ones count only if there
// is no other.
func copiesNeeded(servers []cluster.Server) int {
	left := 0
	for _, s := range servers {
		if s.State != cluster.Dead {
			left++
		}
	}
	return min(minCopies, max(1, left), len(servers))
}
