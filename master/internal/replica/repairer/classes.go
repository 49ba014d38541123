package repairer

import (
	"slices"
	"time"

	"dfs/internal/dfs"
	"dfs/master/chunks"
	"dfs/master/internal/replica/cluster"
	"dfs/master/internal/replica/fleet"
	"dfs/master/internal/replica/repairplan"
)

// This file has what repair knows of the chunks outside their class of servers. Scans watch such a
// chunk like any other with a problem, and the planner relocates it.

// While chunks are outside their class, scans repeat at least this often. No event tells that such
// a chunk has been born, or that its class has gained a little space.
const (
	outsideScanEvery        = 10 * time.Second
	outsideIntervalPerChunk = 5 * time.Millisecond
)

// Outside counts the chunks of one class that have a replica or a fragment elsewhere.
type Outside struct {
	Chunks int64
	Bytes  int64 // of those replicas and fragments
	Stuck  int64 // the chunks that cannot move
}

func outsideChunks(byClass map[string]Outside) (n int64) {
	for _, o := range byClass {
		n += o.Chunks
	}
	return n
}

// outsideLocked reports whether a chunk or a stripe has a member outside its class.
func (r *Repairer) outsideLocked(rec *chunks.Record) bool {
	ring := r.placer.Ring()
	return slices.ContainsFunc(rec.Members(), func(s dfs.ServerID) bool { return ring.Outside(rec.Class, s) })
}

// IsOutside reports whether a chunk has a replica or a fragment outside its class.
func (r *Repairer) IsOutside(rec *chunks.Record, states fleet.States) bool {
	if !slices.ContainsFunc(rec.Members(), func(s dfs.ServerID) bool { return states[s].Class != rec.Class }) {
		return false // the usual case needs no lock
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.outsideLocked(rec)
}

func (r *Repairer) countOutsideLocked(byClass map[string]Outside, c *repairplan.Chunk) {
	o := byClass[c.Class]
	o.Chunks++
	o.Bytes += c.Size * int64(len(r.planner.Outside(c)))
	o.Stuck += int64(btoi(r.planner.Standing(c) != repairplan.Movable))
	byClass[c.Class] = o
}

// Standing returns whether a chunk is on servers of its class, and otherwise why not. length is how
// much of its file lies in the chunk.
func (r *Repairer) Standing(id dfs.ChunkID, rec *chunks.Record, length int64) repairplan.Standing {
	r.mu.Lock()
	r.updatePlacerLocked()
	outside := r.outsideLocked(rec)
	r.mu.Unlock()
	if !outside {
		return repairplan.InClass
	}
	if rec.Coded != nil {
		stripe, err := r.Records.Chunk(rec.Coded.ID)
		if err != nil {
			return repairplan.Movable // it has just been decoded or deleted
		}
		id, rec, length = rec.Coded.ID, &stripe, stripe.Fragments.Bytes
	}
	states := r.Fleet.States()
	r.mu.Lock()
	defer r.mu.Unlock()
	c := r.chunkLocked(id, rec, length, states)
	standing, expected := r.planner.Standing(&c), 0
	for _, s := range states {
		expected += btoi(s.Class == c.Class && s.State != cluster.Dead && !s.Draining)
	}
	if standing == repairplan.TooFewServers && expected >= c.Want {
		return repairplan.ServersAway
	}
	return standing
}

// WantsRelocations reports whether the planner has room for more chunks outside their class.
func (r *Repairer) WantsRelocations() bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.planner.WantsRelocations()
}

// Repairing reports whether repairs or drains are going on, for which storage policies wait.
func (r *Repairer) Repairing() bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.planner.Repairing()
}
