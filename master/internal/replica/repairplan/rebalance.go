package repairplan

import (
	"slices"

	"dfs/internal/dfs"
)

// Move is the planned move of one replica from one chunkserver to another.
type Move struct {
	Chunk    dfs.ChunkID
	From, To dfs.ServerID
	Size     int64 // estimated bytes
}

// Tolerance is how far a chunkserver's fill may differ from the mean in a balanced cluster, as a
// fraction of its space for data.
const Tolerance = 0.02

// Rebalance picks a move of one of the chunk's replicas that evens out the chunkservers' fill, and
// adds it to the sketch. It returns false if no move helps or the chunk is not healthy. A move goes
// from a server above the mean to one below it, and leaves the source at least as full as the
// target, so that moving anything back never pays. Each class of servers has a mean of its own, and
// no move leaves a class.
func (s *Sketch) Rebalance(c *Chunk) (Move, bool) {
	good := c.servers(Good)
	if len(good) != len(c.Members) || len(good) != max(1, c.Want) || len(c.Strays) > 0 || c.Size <= 0 {
		return Move{}, false
	}
	var from, to *Space
	var mean float64 // of from's class
	for i := range s.spaces {
		sp := &s.spaces[i]
		if !sp.Open || !slices.Contains(good, sp.Server) {
			continue
		}
		own := mean
		if from == nil || from.Class != sp.Class {
			own = s.mean(sp.Class)
		}
		if sp.fill() > own && (from == nil || sp.fill()-own > from.fill()-mean) {
			from, mean = sp, own
		}
	}
	if from == nil {
		return Move{}, false
	}
	rest := s.sites(slices.DeleteFunc(slices.Clone(good), func(id dfs.ServerID) bool { return id == from.Server }))
	spread := c.leastSpread(s.sites(good))
	spread.PerMachine = c.PerMachine
	for i := range s.spaces {
		sp := &s.spaces[i]
		if sp.Class != from.Class || sp.fill() >= mean || !sp.fits(c.Size) || slices.Contains(good, sp.Server) || !spread.Admits(rest, sp.site()) {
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

// mean returns the combined fill of the servers of a class that take replicas.
func (s *Sketch) mean(class string) float64 {
	var used, all int64
	for i := range s.spaces {
		if sp := &s.spaces[i]; sp.Open && sp.Class == class {
			used += sp.Used
			all += sp.Used + sp.Free
		}
	}
	return float64(used) / float64(max(1, all))
}
