package placement

import (
	"slices"

	"dfs/internal/dfs"
)

// Ideal returns the n servers, or all if there are fewer, that the ring and the rack rule choose
// for the chunk regardless of load.
func (r *Ring) Ideal(chunk dfs.ChunkID, n int) []dfs.ServerID {
	picked := r.ideal(chunkHash(chunk), n)
	ids := make([]dfs.ServerID, len(picked))
	for i, p := range picked {
		ids[i] = r.nodes[p].ID
	}
	return ids
}

// ideal is Ideal for a hash, as indexes of nodes.
func (r *Ring) ideal(hash uint64, n int) []int {
	picked := make([]int, 0, n)
	for len(picked) < n {
		needRack := len(picked) == n-1 && n > 1 && len(r.racks) > 1
		for _, p := range picked {
			needRack = needRack && r.rack[p] == r.rack[picked[0]]
		}
		fits := func(i int) bool { return !slices.Contains(picked, i) }
		other := func(i int) bool { return fits(i) && r.rack[i] != r.rack[picked[0]] }
		next := -1
		if needRack {
			next = r.first(hash, len(r.owner), other)
		}
		if next < 0 {
			next = r.first(hash, len(r.owner), fits)
		}
		if next < 0 {
			break
		}
		picked = append(picked, next)
	}
	return picked
}
