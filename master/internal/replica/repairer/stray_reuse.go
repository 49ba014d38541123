package repairer

import (
	"context"
	"slices"
	"time"

	"dfs/internal/dfs"
	"dfs/master/chunks"
	"dfs/master/internal/replica/fleet"
	"dfs/master/internal/replica/repairplan"
	"dfs/master/internal/state/flaw"
)

// A chunkserver that was away for a long time returns with strays, because repair has replaced its
// replicas. Deleting them all would leave it empty and the other servers as full as before. So a
// stray whose chunk is also on a much fuller server is completed and rejoins the configuration, and
// the surplus replica is then dropped from the fullest server.

// KeepsStray reports whether a server's stray must stay, because its chunk lacks replicas, or
// needs it to survive a machine or a rack, or is to reuse it. The former replicas of a coded chunk,
// and the former copies of its fragments, stay while it lacks a fragment.
func (r *Repairer) KeepsStray(id dfs.ChunkID, server dfs.ServerID, rec *chunks.Record) bool {
	switch {
	case rec.Coded != nil:
		return !r.stripeIsWhole(rec) || r.guardsStripe(server, rec)
	case rec.Fragments != nil:
		return !r.Defects.confirmed(id, rec) || r.guardsDomain(id, server, rec)
	}
	return r.Defects.wholeReplicas(id, rec) < Wanted(rec, r.Fleet.States()) || r.guardsDomain(id, server, rec) || r.reusesStray(id, server, rec)
}

// reusesStray reports whether a server's stray should be completed although the chunk has enough
// live replicas. If not, the stray will be deleted, and its space counts as free for the next
// decision, because the server reports the freed space only later.
func (r *Repairer) reusesStray(id dfs.ChunkID, server dfs.ServerID, rec *chunks.Record) bool {
	c := repairplan.Chunk{ID: id, Class: rec.Class, Want: Wanted(rec, r.Fleet.States()), Size: r.sizeOf(rec)}
	for _, s := range rec.Replicas {
		c.Members = append(c.Members, repairplan.Replica{Server: s, Health: repairplan.Good})
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	if n, _ := r.placer.Node(server); !n.Open() { // it has only just returned
		r.updatePlacerLocked()
	}
	if r.Defects.ofLocked(id, server) == 0 && r.strays.count < maxStrays && r.planner.ReusesStray(&c, server) {
		return true
	}
	if r.strays.freed[server] == nil {
		r.strays.freed[server] = &fleet.Growth{}
	}
	r.strays.freed[server].At(time.Now(), c.Size)
	if n, ok := r.placer.Node(server); ok {
		r.placer.SetFreeSpace(server, n.FreeBytes+c.Size, n.Fill-fleet.ShareOf(c.Size, &n))
	}
	return false
}

// sizeOf estimates the size of a copy of a chunk (see bytesOf).
func (r *Repairer) sizeOf(rec *chunks.Record) int64 {
	v, err := r.Meta.View()
	if err != nil {
		return 1 << rec.ChunkSizeLog2
	}
	defer v.Close()
	return bytesOf(v, rec)
}

// strayIsCurrent reports whether the target of a copy has a stray whose log ends at the same
// mutation as the source's, so that nothing was written since it was dropped. Such a replica can
// join as if it had just been copied.
func (r *Repairer) strayIsCurrent(ctx context.Context, c repairplan.Command) bool {
	if !slices.ContainsFunc(r.StraysOf(c.Chunk), func(s repairplan.Stray) bool { return s.Server == c.Target && !s.Bad }) {
		return false
	}
	there, err := r.Calls.Stat(ctx, c.Target, c.Chunk)
	if err != nil || flaw.Any(there, flaw.Corrupt|flaw.Discarded) || there.GetLastVersion() == 0 || there.GetDiskHung() {
		return false
	}
	source, err := r.Calls.Stat(ctx, c.Source, c.Chunk)
	return err == nil && !flaw.Any(source, flaw.Corrupt) && source.GetLastVersion() == there.GetLastVersion() && source.GetSeq() == there.GetSeq()
}
