package coder

import (
	"cmp"
	"time"

	"dfs/internal/dfs"
	"dfs/master/chunks"
	"dfs/master/internal/replica/cluster"
	"dfs/master/internal/replica/fleet"
	"dfs/master/internal/replica/placement"
)

// This file decides whether a chunk may be coded.

// Goal is how a chunk should be coded.
type Goal struct {
	Code  dfs.Code
	Class string
	// LessRedundancy allows a stripe that survives the loss of fewer servers or racks than the
	// chunk's replicas. It must still survive one machine and one rack if they do.
	LessRedundancy bool
}

// Obstacle is a reason why a chunk is not coded. The zero value means that there is none.
type Obstacle uint8

const (
	Small           Obstacle = iota + 1 // the chunk has less than minBytes
	NoSaving                            // its fragments would save less than a fifth of its space
	Sparse                              // it has holes
	Layered                             // a snapshot needs an earlier state of it
	Unsettled                           // a replica is missing, damaged or being copied
	SurvivesFewer                       // the code survives the loss of fewer servers than the replicas do
	SpansFewerRacks                     // the stripe would survive the loss of fewer racks than the replicas can
	FewServers                          // the class has fewer servers than the code has fragments
	ServersAway                         // too few of them are available at the moment
	NoSpace                             // a server has no space for its fragment
	LostWithRack                        // the loss of one rack would destroy the stripe, but not the replicas
	LostWithMachine                     // the same for a machine
)

var obstacleTexts = [...]string{
	Small:           "the chunk is smaller than 1 MiB",
	NoSaving:        "coding would save less than a fifth of the space",
	Sparse:          "the chunk has holes",
	Layered:         "a snapshot needs an earlier state of the chunk",
	Unsettled:       "the chunk's replicas are being repaired",
	SurvivesFewer:   "the code survives the loss of fewer chunkservers than the replicas do",
	SpansFewerRacks: "the fragments would survive the loss of fewer racks than the replicas can",
	FewServers:      "the class has fewer chunkservers than the code has fragments",
	ServersAway:     "some chunkservers are not available",
	NoSpace:         "a chunkserver has no space for a fragment",
	LostWithRack:    "the fragments would not survive the loss of one rack",
	LostWithMachine: "the fragments would not survive the loss of one machine",
}

// OfDomains reports whether the obstacle lies in the machines or the racks.
func (o Obstacle) OfDomains() bool {
	return o == SpansFewerRacks || o == LostWithRack || o == LostWithMachine
}

func (o Obstacle) Error() string { return obstacleTexts[o] }

const (
	// minBytes is the least length of a chunk that is coded, unless a test sets another.
	minBytes = dfs.MiB
	// fragmentOverhead is about what a fragment takes besides its share of the chunk: its header,
	// and the padding to a whole block.
	fragmentOverhead = 2 * dfs.BlockSize
)

// fragmentBytes estimates the space that one fragment of a chunk takes.
func fragmentBytes(length int64, code dfs.Code) int64 {
	return length/int64(code.Data) + fragmentOverhead
}

// Weakens reports whether a code survives the loss of fewer servers than the replicas that a chunk
// should have, and the goal does not allow that.
func (g Goal) Weakens(r *chunks.Record) bool {
	return g.Code.Parity < r.Copies()-1 && !g.LessRedundancy
}

// Survey is what the chunkservers allow for a goal at one moment. It belongs to one goroutine.
type Survey struct {
	goal     Goal
	minBytes int64          // 0: the default
	obstacle Obstacle       // one that holds for every chunk
	racks    map[string]int // the servers of the class in each rack, unless they are dead or draining
	// otherRack means that another class has a server in a further rack, which replicas may use.
	otherRack bool
	reduced   bool // some server is dead or draining

	sites    placement.Topology // the same servers as in racks
	machines map[string]bool    // those that replicas may use, of any class
	layouts  map[int]layout     // the results of layout
}

// layout is how a chunk's stripe would be spread, and what speaks against that.
type layout struct {
	placement.Spread
	margin placement.Margin
	fatal  Obstacle // LostWithRack, LostWithMachine or 0
}

// Survey examines the chunkservers. Its cost grows with their number, so a caller that checks many
// chunks should reuse the result.
func (c *Coder) Survey(goal Goal) Survey {
	states := c.Fleet.States()
	s := Survey{goal: goal, minBytes: c.MinCodedBytes, racks: map[string]int{}, sites: placement.Topology{}, machines: map[string]bool{}}
	servers, live := 0, 0
	for _, server := range states {
		if Usable(&server) && server.Class == goal.Class {
			s.racks[server.Rack]++
			s.sites[placement.Site{Machine: server.Machine, Rack: server.Rack}]++
			servers++
			if fleet.AliveNow(server, time.Now()) {
				live++
			}
		}
	}
	for _, server := range states {
		s.otherRack = s.otherRack || Usable(&server) && s.racks[server.Rack] == 0
		if Usable(&server) {
			s.machines[server.Machine] = true
		} else {
			s.reduced = true
		}
	}
	switch {
	case servers < goal.Code.Fragments():
		s.obstacle = FewServers
	case live < goal.Code.Fragments(): // or a change of the code would leave replicas
		s.obstacle = ServersAway
	case awaitsRegistration(states):
		s.obstacle = ServersAway
	}
	return s
}

// awaitsRegistration reports whether a server that is not dead has not registered in this term.
// A new leader codes nothing until then, because it knows nothing about that server's disks.
func awaitsRegistration(states fleet.States) bool {
	for _, s := range states {
		if s.Incarnation == 0 && s.State != cluster.Dead {
			return true
		}
	}
	return false
}

// Usable reports whether a server counts among those that can hold the fragments of new stripes.
func Usable(s *cluster.Server) bool { return s.State != cluster.Dead && !s.Draining }

// Check returns an obstacle that the record of a replicated chunk and the survey show, or 0. length
// is how much of its file lies in the chunk. Encode may find further obstacles.
func (s *Survey) Check(r *chunks.Record, length int64) Obstacle {
	stripeBytes := fragmentBytes(length, s.goal.Code) * int64(s.goal.Code.Fragments())
	switch {
	case length < cmp.Or(s.minBytes, minBytes):
		return Small
	case 5*stripeBytes > 4*length*int64(r.Copies()):
		return NoSaving
	case r.Holes > 0:
		return Sparse
	case len(r.Pins) > 0 && dfs.Index(r.Counted.Version) >= r.Pins[0]:
		return Layered
	case s.layout(r.Copies()).fatal != 0: // before those that consent or waiting would remove
		return s.layout(r.Copies()).fatal
	case s.goal.Weakens(r):
		return SurvivesFewer
	case s.obstacle != 0:
		return s.obstacle
	}
	_, o := s.perRack(r.Copies())
	return o
}

// Unfit reports whether one machine or rack could destroy any stripe with the goal's code, although
// replicas would survive. It is false while a server is dead or draining, which may end.
func (s *Survey) Unfit(replicas int) bool {
	return !s.reduced && s.layout(replicas).fatal != 0
}

// layout returns the best layout for a chunk with a number of replicas. It is empty if the class
// has too few servers.
func (s *Survey) layout(replicas int) layout {
	l, known := s.layouts[replicas]
	if known || s.obstacle == FewServers {
		return l
	}
	lenient := *s
	lenient.goal.LessRedundancy = true
	l.PerRack, _ = lenient.perRack(replicas)
	l.PerMachine = s.sites.PerMachine(s.goal.Code.Fragments(), l.PerRack)
	switch l.margin = l.Guarantees(s.goal.Code); {
	case l.margin.Racks == 0 && l.PerRack > 0:
		l.fatal = LostWithRack
	case l.margin.Machines == 0 && len(s.machines) > 1:
		l.fatal = LostWithMachine
	}
	if s.layouts == nil {
		s.layouts = map[int]layout{}
	}
	s.layouts[replicas] = l
	return l
}

// Margin returns what the stripe of a chunk with a number of replicas would survive, or nil if the
// class has too few servers.
func (s *Survey) Margin(replicas int) *placement.Margin {
	if s.obstacle == FewServers {
		return nil
	}
	return new(s.layout(replicas).margin)
}

// perRack returns the most fragments that one rack may get, or 0 if there is only one rack.
//
// Replicas survive the loss of all but one of the racks that they are in, and may be in as many as
// their class has. They leave their class for a second one. A stripe must do as well as the best of
// them, unless the goal allows less. It is then spread as evenly as the racks permit.
func (s *Survey) perRack(replicas int) (int, Obstacle) {
	racks := len(s.racks)
	if racks == 1 && s.otherRack {
		racks = 2
	}
	survived := min(replicas, racks) - 1
	if survived < 1 {
		return 0, 0
	}
	limit := s.goal.Code.Parity / survived
	for placement.Room(s.racks, limit) < s.goal.Code.Fragments() {
		if !s.goal.LessRedundancy {
			return 0, SpansFewerRacks
		}
		if limit++; limit > s.goal.Code.Fragments() {
			return 0, FewServers
		}
	}
	return limit, 0
}
