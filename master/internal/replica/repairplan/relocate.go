package repairplan

import (
	"cmp"
	"maps"
	"math"
	"slices"
	"time"

	"dfs/internal/dfs"
	"dfs/master/internal/replica/placement"
)

// This file plans relocations, which move replicas and fragments into their chunk's class of
// servers. A relocation of a replica is a copy, after which the surplus replica outside the class
// is dropped. That of a fragment is a rebuild.

// Standing says whether a chunk is on servers of its class, and otherwise why not.
type Standing uint8

const (
	// InClass means that all members are of the class.
	InClass Standing = iota
	// Movable means that a member can move, once the chunk needs no repair.
	Movable
	// NoServers means that the class has no server.
	NoServers
	// TooFewServers means that each server of the class is a member, or takes no replicas.
	TooFewServers
	// TooFewRacks means that a move would lower the chunk's spread over machines or racks.
	TooFewRacks
	// ClassFull means that the servers of the class have too little free space.
	ClassFull
	// ServersAway means that the class has enough servers, but some are away. Only the caller can
	// tell that from TooFewServers.
	ServersAway
)

const (
	// relocateFill is the fill up to which a server takes relocations. The rest is left to new
	// data.
	relocateFill = 1 - 1.0/spareShare
	// relocationsPerNext bounds the queued relocations that one call of Next tries.
	relocationsPerNext = 256
)

// Outside returns the members that are not of the chunk's class.
func (p *Planner) Outside(c *Chunk) (ids []dfs.ServerID) {
	for _, m := range c.Members {
		if p.outside(c, m.Server) {
			ids = append(ids, m.Server)
		}
	}
	return ids
}

func (p *Planner) outside(c *Chunk, id dfs.ServerID) bool {
	return p.placer.Ring().Outside(c.Class, id)
}

// Standing returns the chunk's standing, whatever the health of its members is.
func (p *Planner) Standing(c *Chunk) Standing {
	anyServer := placement.Request{Chunk: c.ID, Replicas: 1, Class: c.Class, OnlyClass: true, Exclude: c.all()}
	switch {
	case len(p.Outside(c)) == 0:
		return InClass
	case !p.placer.Ring().HasClass(c.Class):
		return NoServers
	case len(c.Members) > c.Want || p.relocatable(c, nil) >= 0: // a surplus member is dropped first
		return Movable
	case p.placer.Choose(anyServer).Short > 0:
		return TooFewServers
	}
	if anyServer.NeedBytes, anyServer.MaxFill = c.spaceNeeded(), relocateFill; p.placer.Choose(anyServer).Short > 0 {
		return ClassFull
	}
	return TooFewRacks
}

// WantsRelocations is WantsRepairs for the chunks outside their class.
func (p *Planner) WantsRelocations() bool { return p.wants(classRelocate, math.MaxInt) }

// Repairing reports whether a task that is more urgent than rebalancing is running or could. Unlike
// Urgent, it ignores those that back off, so a copy that always fails holds up nothing for good.
func (p *Planner) Repairing() bool {
	for _, r := range p.running {
		if r.class < classMove {
			return true
		}
	}
	return slices.ContainsFunc(p.queues[:classMove], func(q []*task) bool {
		return slices.ContainsFunc(q, func(t *task) bool { return !p.hasFailed(t) })
	})
}

// relocates makes t a relocation if its chunk, which lacks nothing, has a member that can move.
func (p *Planner) relocates(t *task) bool {
	if t.chunk.Unsteady {
		return false
	}
	i := p.relocatable(&t.chunk, t.badStrays())
	if i >= 0 {
		t.class, t.fragment = classRelocate, i
	}
	return i >= 0
}

// badStrays returns the servers whose strays must be deleted before they get a copy.
func (t *task) badStrays() (ids []dfs.ServerID) {
	for _, s := range t.strays {
		if s.Bad {
			ids = append(ids, s.Server)
		}
	}
	return ids
}

// relocatable returns the index of a member that can move into the chunk's class, or -1. The
// primary goes last.
func (p *Planner) relocatable(c *Chunk, exclude []dfs.ServerID) int {
	for i, m := range slices.Backward(c.Members) {
		if p.outside(c, m.Server) && p.relocationTarget(c, i, exclude) != 0 {
			return i
		}
	}
	return -1
}

// relocationTarget returns a server of the chunk's class that can replace a member, or 0. The chunk
// keeps its leastSpread, and no machine gets more copies than it may have.
func (p *Planner) relocationTarget(c *Chunk, member int, exclude []dfs.ServerID) dfs.ServerID {
	all := c.all()
	stay := slices.Delete(slices.Clone(all), member, member+1)
	req := placement.Request{
		Chunk: c.ID, Replicas: 1, Class: c.Class, OnlyClass: true, Existing: stay, Exclude: slices.Concat(all, exclude),
		NeedBytes: c.spaceNeeded(), MaxFill: relocateFill,
	}
	if c.Data > 0 {
		req.PerRack = cmp.Or(c.PerRack, p.mostInOneRack(all))
		req.PerMachine = cmp.Or(c.PerMachine, len(all))
	}
	target := cmp.Or(p.placer.Choose(req).Replicas...)
	if !p.mayMove(c, stay, target) {
		return 0
	}
	return target
}

// arrival sums the relocations to a server that its heartbeats may not show yet.
type arrival struct {
	bytes  int64
	lastAt time.Time
}

// UsageDelay is the time after a move until heartbeats show the new disk usage.
const UsageDelay = 10 * time.Second

// aboutToFill returns the servers that a relocation of the chunk might fill beyond relocateFill,
// with the copies that are running or have just ended. Some of those count twice, so a server
// pauses early, and continues after UsageDelay.
func (p *Planner) aboutToFill(c *Chunk, now time.Time) []dfs.ServerID {
	maps.DeleteFunc(p.arrived, func(_ dfs.ServerID, a arrival) bool { return now.Sub(a.lastAt) >= UsageDelay })
	return slices.DeleteFunc(slices.AppendSeq(slices.Collect(maps.Keys(p.arrived)), maps.Keys(p.incoming)), func(id dfs.ServerID) bool {
		n, _ := p.placer.Node(id)
		return n.FillWith(c.spaceNeeded()+p.incoming[id]+p.arrived[id].bytes) <= relocateFill
	})
}

// mostInOneRack returns the greatest number of the servers that share a rack.
func (p *Planner) mostInOneRack(ids []dfs.ServerID) (most int) {
	counts := map[string]int{}
	for _, id := range ids {
		rack, _ := p.placer.Ring().Rack(id)
		counts[rack]++
		most = max(most, counts[rack])
	}
	return most
}
