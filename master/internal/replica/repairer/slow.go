package repairer

import (
	"context"
	"errors"
	"maps"
	"slices"
	"time"

	"dfs/internal/dfs"
	"dfs/internal/dfserr"
	"dfs/master/chunks"
	"dfs/master/internal/replica/repairplan"
)

const (
	// slowReplicaTTL is how long after its last write a replica still leaves a slow disk or link.
	slowReplicaTTL  = time.Minute
	maxSlowReplicas = 4096
)

// slowReplicas has the replicas that hold up writers, and when their servers last said so.
type slowReplicas map[strayKey]time.Time

// RecordSlow has replicas replaced for which writers wait on a slow part of a server.
func (r *Repairer) RecordSlow(server dfs.ServerID, ids []dfs.ChunkID) {
	for _, id := range ids {
		key := strayKey{id, server}
		r.mu.Lock()
		at, known := r.slow[key]
		due := time.Since(at) >= slowReplicaTTL/6 && (known || len(r.slow) < maxSlowReplicas)
		if due {
			r.slow[key] = time.Now()
		}
		r.mu.Unlock()
		if due {
			r.Observe(id)
		}
	}
}

// expireSlow leaves the replicas of idle chunks where they are.
func (r *Repairer) expireSlow() {
	var idle []dfs.ChunkID
	r.mu.Lock()
	maps.DeleteFunc(r.slow, func(key strayKey, at time.Time) bool {
		_, copying := r.inFlight[key.chunk]
		expired := !copying && time.Since(at) >= slowReplicaTTL
		if expired {
			idle = append(idle, key.chunk)
		}
		return expired
	})
	r.mu.Unlock()
	for _, id := range idle {
		r.Observe(id)
	}
}

func (s slowReplicas) has(id dfs.ChunkID, server dfs.ServerID) bool {
	return !s[strayKey{id, server}].IsZero()
}

// apply names the members and strays that are slow.
func (s slowReplicas) apply(c *repairplan.Chunk) {
	add := func(server dfs.ServerID) {
		if s.has(c.ID, server) {
			c.Slow = append(c.Slow, server)
		}
	}
	for _, m := range c.Members {
		add(m.Server)
	}
	for _, stray := range c.Strays {
		add(stray.Server)
	}
}

// withoutSlow returns the configuration in which a complete copy replaces a slow member at once,
// because an activation with both would wait for the slow one. It returns nil unless the source
// stays and has all acknowledged writes. A trim then drops the slow member later.
func (r *Repairer) withoutSlow(ctx context.Context, c repairplan.Chunk, rec *chunks.Record, source, target dfs.ServerID) []dfs.ServerID {
	if len(c.Slow) == 0 || len(rec.Joining) > 0 {
		return nil
	}
	r.mu.Lock()
	fast := r.planner.ReplacingSlow(c, target)
	r.mu.Unlock()
	if !slices.Contains(fast, source) || !r.Defects.MayReduceAsking(ctx, c.ID, rec, []dfs.ServerID{source}) {
		return nil
	}
	return fast
}

// awaitsFirstWrite reports whether a new chunk's first mutation has not got past a slow member yet.
// The source then has nothing to copy, and the next activation creates the target's replica.
func (r *Repairer) awaitsFirstWrite(ctx context.Context, c repairplan.Command, rec *chunks.Record) bool {
	r.mu.Lock()
	slow := slices.ContainsFunc(rec.Replicas, func(s dfs.ServerID) bool { return r.slow.has(c.Chunk, s) })
	r.mu.Unlock()
	if !slow || rec.Born {
		return false
	}
	_, err := r.Calls.Stat(ctx, c.Source, c.Chunk)
	return errors.Is(err, dfserr.ErrNotExist)
}
