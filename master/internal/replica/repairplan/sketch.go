package repairplan

import (
	"cmp"
	"slices"

	"dfs/internal/dfs"
	"dfs/master/internal/replica/placement"
)

// Space is a chunkserver as a Sketch sees it. Sizes are bytes.
type Space struct {
	Server     dfs.ServerID
	Machine    string
	Rack       string
	Class      string
	Used, Free int64
	Open       bool // it accepts new replicas
}

// fill returns how full the server is, from 0 to 1.
func (s *Space) fill() float64 { return float64(s.Used) / float64(max(1, s.Used+s.Free)) }

// spareShare makes a sketch leave 1/spareShare of each chunkserver free, because replica sizes are
// estimates and files grow.
const spareShare = 20

// fits reports whether the server can take a replica of the given size.
func (s *Space) fits(size int64) bool {
	return s.Open && s.Free-size >= (s.Used+s.Free)/spareShare
}

// Lack is the reason why replicas cannot be placed.
type Lack uint8

const (
	// LackNothing means that they can be placed.
	LackNothing Lack = iota
	// LackSpace means that there are enough servers, but they have too little free space.
	LackSpace
	// LackMachines means that the loss of one machine would destroy a chunk that now survives it.
	LackMachines
	// LackRacks means that replicas that now span several racks would all be in one.
	LackRacks
	// LackServers means that there are fewer servers than a chunk's wanted replicas.
	LackServers
)

// Sketch is a dry run of a drain or a rebalance. It works out where replicas would go and how full
// the chunkservers would be afterwards. It always picks the emptiest eligible server; the planner
// follows the ring and may pick others. Use NewSketch to create one.
type Sketch struct {
	spaces  []Space
	targets map[dfs.ServerID]bool

	Replicas, Bytes int64       // totals to be moved
	Lack            Lack        // the worst shortage found
	Chunk           dfs.ChunkID // of the chunks with that shortage, the one that wants the most replicas
	Want            int         // its wanted replicas
}

// NewSketch returns a sketch that starts from the given chunkservers.
func NewSketch(spaces []Space) *Sketch {
	return &Sketch{spaces: slices.Clone(spaces), targets: map[dfs.ServerID]bool{}}
}

// Targets returns how many chunkservers get replicas.
func (s *Sketch) Targets() int { return len(s.targets) }

// Fill returns the fill, in percent, of the fullest and the emptiest server that accept replicas,
// in the class in which they differ most.
func (s *Sketch) Fill() (fullest, emptiest int) {
	percents := map[string][]int{}
	for i := range s.spaces {
		if sp := &s.spaces[i]; sp.Open {
			percents[sp.Class] = append(percents[sp.Class], int(100*sp.fill()+0.5))
		}
	}
	for _, list := range percents {
		if most, least := slices.Max(list), slices.Min(list); cmp.Or(most-least-(fullest-emptiest), most-fullest) > 0 {
			fullest, emptiest = most, least
		}
	}
	return fullest, emptiest
}

// Replace places the replicas that a chunk will lack once its draining ones are gone.
func (s *Sketch) Replace(c *Chunk) {
	stay, all := c.servers(Good, Away), c.servers(Good, Draining, Away)
	spread := c.leastSpread(s.sites(all))
	for lacking := max(1, c.Want) - len(stay); lacking > 0; lacking-- {
		to, lack := s.emptiest(c, all, s.sites(stay), spread)
		if lack > s.Lack || lack == s.Lack && lack != LackNothing && c.Want > s.Want {
			s.Lack, s.Chunk, s.Want = lack, c.ID, max(1, c.Want)
		}
		if to == nil {
			return
		}
		s.put(to, c.Size)
		stay, all = append(stay, to.Server), append(all, to.Server)
	}
}

// put accounts for a new replica on a server.
func (s *Sketch) put(to *Space, size int64) {
	to.Used, to.Free = to.Used+size, to.Free-size
	s.targets[to.Server] = true
	s.Replicas++
	s.Bytes += size
}

// emptiest returns the emptiest server other than the holders that can take a replica, or nil and
// the reason. The server and those in stay must keep the spread. It prefers the chunk's class.
func (s *Sketch) emptiest(c *Chunk, holders []dfs.ServerID, stay []placement.Site, spread placement.Spread) (best *Space, lack Lack) {
	lack = LackServers
	for i := range s.spaces {
		sp := &s.spaces[i]
		if !sp.Open || slices.Contains(holders, sp.Server) {
			continue
		}
		if excess := spread.Added(stay, sp.site()); excess.Racks > 0 {
			lack = min(lack, LackRacks)
			continue
		} else if excess.Machines > 0 {
			lack = min(lack, LackMachines)
			continue
		}
		if !sp.fits(c.Size) {
			lack = min(lack, LackSpace)
			continue
		}
		if best == nil || cmp.Or(btoi(sp.Class != c.Class)-btoi(best.Class != c.Class), cmp.Compare(sp.fill(), best.fill())) < 0 {
			best = sp
		}
	}
	if best != nil {
		lack = LackNothing
	}
	return best, lack
}

// sites returns the sites of the servers.
func (s *Sketch) sites(ids []dfs.ServerID) (sites []placement.Site) {
	for i := range s.spaces {
		if sp := &s.spaces[i]; slices.Contains(ids, sp.Server) {
			sites = append(sites, sp.site())
		}
	}
	return sites
}

func (s *Space) site() placement.Site { return placement.Site{Machine: s.Machine, Rack: s.Rack} }
