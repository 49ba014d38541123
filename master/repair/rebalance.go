package repair

import (
	"slices"

	"dfs/internal/dfs"
)

// Move is one replica that is to go from one chunkserver to another.
type Move struct {
	Chunk    dfs.ChunkID
	From, To dfs.ServerID
	Size     int64 // bytes, an estimate
}

// Tolerance is how far from the mean a chunkserver may be when the others are levelled: a part of its
// room for data.
const Tolerance = 0.02

// Rebalance returns the move of a replica of the chunk that makes chunkservers more equally full, and
// notes it; false: none does, or the chunk is not as it should be. Each move takes from a server
// that is fuller than the mean, gives to one that is emptier, and leaves the first fuller than the
// second, so that it never pays to move anything back.
func (s *Sketch) Rebalance(c *Chunk) (Move, bool) {
	good := c.servers(Good)
	if len(good) != len(c.Members) || len(good) != max(1, c.Want) || len(c.Strays) > 0 || c.Size <= 0 {
		return Move{}, false
	}
	mean := s.mean()
	var from, to *Space
	for i := range s.spaces {
		sp := &s.spaces[i]
		if !sp.Open || !slices.Contains(good, sp.Server) || sp.fill() <= mean {
			continue
		}
		if from == nil || sp.fill() > from.fill() {
			from = sp
		}
	}
	if from == nil {
		return Move{}, false
	}
	rest := slices.DeleteFunc(slices.Clone(good), func(id dfs.ServerID) bool { return id == from.Server })
	for i := range s.spaces {
		sp := &s.spaces[i]
		if sp.fill() >= mean || !sp.fits(c.Size) || slices.Contains(good, sp.Server) || s.racks(append(slices.Clip(rest), sp.Server)) < min(2, s.racks(good)) {
			continue
		}
		if to == nil || sp.fill() < to.fill() {
			to = sp
		}
	}
	if to == nil || from.fill() <= mean+Tolerance && to.fill() >= mean-Tolerance {
		return Move{}, false
	}
	after := func(sp *Space, more int64) float64 { return float64(sp.Used+more) / float64(max(1, sp.Used+sp.Free)) }
	if after(from, -c.Size) < after(to, c.Size) {
		return Move{}, false
	}
	from.Used, from.Free = from.Used-c.Size, from.Free+c.Size
	s.put(to, c.Size)
	return Move{Chunk: c.ID, From: from.Server, To: to.Server, Size: c.Size}, true
}

// mean returns how full the servers are that take replicas, all together.
func (s *Sketch) mean() float64 {
	var used, all int64
	for i := range s.spaces {
		if sp := &s.spaces[i]; sp.Open {
			used += sp.Used
			all += sp.Used + sp.Free
		}
	}
	return float64(used) / float64(max(1, all))
}
