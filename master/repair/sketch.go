package repair

import (
	"slices"

	"dfs/internal/dfs"
)

// Space is a chunkserver as a Sketch sees it. Sizes are bytes.
type Space struct {
	Server     dfs.ServerID
	Rack       string
	Used, Free int64
	Open       bool // it takes replicas
}

// fill returns how full the server is, from 0 to 1.
func (s *Space) fill() float64 { return float64(s.Used) / float64(max(1, s.Used+s.Free)) }

// spareShare is the part of a chunkserver that a sketch leaves free: the sizes of replicas are
// estimates, and files grow.
const spareShare = 20

// fits reports whether the server takes a replica of so many bytes.
func (s *Space) fits(size int64) bool {
	return s.Open && s.Free-size >= (s.Used+s.Free)/spareShare
}

// Lack is why replicas have no place.
type Lack uint8

const (
	// LackNothing: they have one.
	LackNothing Lack = iota
	// LackSpace: there are enough servers, and too little room on them.
	LackSpace
	// LackRacks: all replicas would be in one rack, although they are in several now.
	LackRacks
	// LackServers: there are fewer servers than a chunk is to have replicas.
	LackServers
)

// Sketch works out, before anything is moved, where replicas would go, and how full chunkservers
// would be then. It always takes the emptiest server that will do; the planner, which goes by the
// ring, may take others. The zero value is not ready for use.
type Sketch struct {
	spaces  []Space
	targets map[dfs.ServerID]bool

	Replicas, Bytes int64 // to be moved
	Lack            Lack  // the worst that was found
	Want            int   // replicas of the chunk for which that is so
}

// NewSketch begins with the chunkservers as they are.
func NewSketch(spaces []Space) *Sketch {
	return &Sketch{spaces: slices.Clone(spaces), targets: map[dfs.ServerID]bool{}}
}

// Targets returns how many chunkservers get replicas.
func (s *Sketch) Targets() int { return len(s.targets) }

// Fill returns how full the fullest and the emptiest server are that take replicas, in percent.
func (s *Sketch) Fill() (fullest, emptiest int) {
	emptiest = 100
	for i := range s.spaces {
		if s.spaces[i].Open {
			percent := int(100*s.spaces[i].fill() + 0.5)
			fullest, emptiest = max(fullest, percent), min(emptiest, percent)
		}
	}
	return fullest, min(fullest, emptiest)
}

// Replace finds places for the replicas that a chunk lacks once its draining ones are gone.
func (s *Sketch) Replace(c *Chunk) {
	stay, all := c.servers(Good, Away), c.servers(Good, Draining, Away)
	spread := s.racks(all) > 1
	for lacking := max(1, c.Want) - len(stay); lacking > 0; lacking-- {
		otherRack := spread && lacking == 1 && s.racks(stay) < 2 && len(stay) > 0
		to, lack := s.emptiest(all, stay, otherRack, c.Size)
		if lack > s.Lack {
			s.Lack, s.Want = lack, max(1, c.Want)
		}
		if to == nil {
			return
		}
		s.put(to, c.Size)
		stay, all = append(stay, to.Server), append(all, to.Server)
	}
}

// put notes a replica that goes to a server.
func (s *Sketch) put(to *Space, size int64) {
	to.Used, to.Free = to.Used+size, to.Free-size
	s.targets[to.Server] = true
	s.Replicas++
	s.Bytes += size
}

// emptiest returns the emptiest server that can take a replica beside the holders, and with apart,
// in another rack than those that stay; or nil and why there is none.
func (s *Sketch) emptiest(holders, stay []dfs.ServerID, otherRack bool, size int64) (best *Space, lack Lack) {
	lack = LackServers
	for i := range s.spaces {
		sp := &s.spaces[i]
		if !sp.Open || slices.Contains(holders, sp.Server) {
			continue
		}
		if otherRack && s.racks(append(slices.Clip(stay), sp.Server)) < 2 {
			lack = min(lack, LackRacks)
			continue
		}
		if !sp.fits(size) {
			lack = min(lack, LackSpace)
			continue
		}
		if best == nil || sp.fill() < best.fill() {
			best = sp
		}
	}
	if best != nil {
		lack = LackNothing
	}
	return best, lack
}

// racks returns in how many racks the servers are.
func (s *Sketch) racks(ids []dfs.ServerID) int {
	var seen []string
	for i := range s.spaces {
		if sp := &s.spaces[i]; slices.Contains(ids, sp.Server) && !slices.Contains(seen, sp.Rack) {
			seen = append(seen, sp.Rack)
		}
	}
	return len(seen)
}
