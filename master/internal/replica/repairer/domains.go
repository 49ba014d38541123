package repairer

import (
	"cmp"
	"slices"
	"time"

	"dfs/internal/dfs"
	"dfs/master/chunks"
	"dfs/master/internal/replica/cluster"
	"dfs/master/internal/replica/placement"
	"dfs/master/internal/replica/repairplan"
)

// This file has what repair knows of machines and racks (docs/design/failure-domains.md).

// machineShape is what a stripe's limit for machines depends on, besides the ring.
type machineShape struct {
	class                    string
	fragments, data, perRack int
}

func (s machineShape) limit(ring *placement.Ring) int {
	return ring.PerMachine(s.class, s.fragments, s.data, s.perRack)
}

// spreadLocked returns the limits for the members of a chunk or a stripe.
func (r *Repairer) spreadLocked(rec *chunks.Record) placement.Spread {
	ring := r.placer.Ring()
	if rec.Fragments == nil {
		return ring.ReplicaSpread(rec.Class, len(rec.Replicas))
	}
	shape := machineShape{rec.Class, len(rec.Replicas), rec.Fragments.Data, r.perRackLocked(rec)}
	if ring.Racks() < 2 {
		shape.perRack = 0
	}
	if _, known := r.machineLimits[shape]; !known {
		r.machineLimits[shape] = shape.limit(ring)
	}
	return placement.Spread{PerMachine: r.machineLimits[shape], PerRack: shape.perRack}
}

// renewSpreadsLocked recomputes the limits of stripes for a new ring, and reports whether any has
// changed.
func (r *Repairer) renewSpreadsLocked(ring *placement.Ring) (changed bool) {
	for shape, before := range r.rackLimits {
		r.rackLimits[shape] = ring.PerRack(shape.class, shape.code)
		changed = changed || r.rackLimits[shape] != before
	}
	for shape, before := range r.machineLimits {
		r.machineLimits[shape] = shape.limit(ring)
		changed = changed || r.machineLimits[shape] != before
	}
	return changed
}

// Judge returns the verdict on the members of a chunk or a stripe, whatever their health is.
func (r *Repairer) Judge(rec *chunks.Record) placement.Verdict {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.judgeLocked(rec)
}

func (r *Repairer) judgeLocked(rec *chunks.Record) placement.Verdict {
	return r.placer.Ring().Judge(rec.Replicas, rec.Needed(), r.spreadLocked(rec))
}

// Placed counts the margin of a new chunk, which no partial scan reads unless it is misplaced. The
// usual case needs neither its record nor Repairer.mu.
func (r *Repairer) Placed(id dfs.ChunkID, servers []dfs.ServerID) {
	ring := r.Fleet.Ring()
	v := ring.Judge(servers, 1, placement.Spread{})
	if 0 < v.Machines && v.Machines < v.Servers { // its class decides whether it may share a machine
		if rec, err := r.Records.Chunk(id); err == nil {
			v = ring.Judge(servers, 1, ring.ReplicaSpread(rec.Class, len(servers)))
		}
	}
	if v.Misplaced() {
		r.Changed(id)
	} else {
		r.settled.add(id, v.Margin)
	}
}

// guardsDomain reports whether a chunk or a stripe that lacks no member needs a server's stray to
// survive the loss of machines or racks.
func (r *Repairer) guardsDomain(id dfs.ChunkID, server dfs.ServerID, rec *chunks.Record) bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.updatePlacerLocked()
	c := r.chunkLocked(id, rec, 0, r.Fleet.States())
	return r.Defects.ofLocked(id, server) == 0 && r.planner.NeedsStray(&c, server)
}

// guardsStripe is guardsDomain for a former replica of a coded chunk. That stays while the stripe
// survives no machine, or fewer racks than it was coded for, and the replica makes up for it.
func (r *Repairer) guardsStripe(server dfs.ServerID, rec *chunks.Record) bool {
	stripe, err := r.Records.Chunk(rec.Coded.ID)
	if err != nil {
		return true
	}
	ring, code := r.Fleet.Ring(), rec.Coded.Code
	asked := placement.Spread{PerMachine: code.Parity, PerRack: min(code.Parity, cmp.Or(stripe.Fragments.PerRack, code.Parity))}.Guarantees(code)
	sites, replica := ring.Sites(stripe.Replicas), slices.Repeat([]placement.Site{ring.Site(server)}, code.Data)
	return placement.Survives(sites, code.Data).Min(asked) != placement.Survives(slices.Concat(sites, replica), code.Data).Min(asked)
}

// improves reports whether a stripe is spread better with one of its fragments on a server.
func (r *Repairer) improves(id dfs.ChunkID, rec *chunks.Record, fragment int, server dfs.ServerID) bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	c := r.chunkLocked(id, rec, 0, r.Fleet.States())
	return r.planner.Improves(&c, fragment, server)
}

// mayHaveStray is isStray, but also true if not all strays of the server are known.
func (r *Repairer) mayHaveStray(id dfs.ChunkID, server dfs.ServerID) bool {
	s, _ := r.Fleet.Lookup(server)
	r.mu.Lock()
	_, overflowed := r.strays.overflowed[server]
	r.mu.Unlock()
	return overflowed || !s.Reported || r.isStray(id, server)
}

// awaitReports tells the planner of the servers that may still report strays.
func (r *Repairer) awaitReports() {
	r.mu.Lock()
	defer r.mu.Unlock()
	for id, s := range r.Fleet.States() {
		if dead := s.State == cluster.Dead; dead || !s.Reported {
			r.planner.AwaitReport(id, dead, time.Now())
		}
	}
}

// marginLocked returns the margin that the good members give a chunk.
func (r *Repairer) marginLocked(c *repairplan.Chunk) placement.Margin {
	var good []dfs.ServerID
	for _, m := range c.Members {
		if m.Health == repairplan.Good || m.Health == repairplan.Draining {
			good = append(good, m.Server)
		}
	}
	return placement.Survives(r.placer.Ring().Sites(good), max(1, c.Data))
}
