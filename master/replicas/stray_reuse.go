package replicas

import (
	"context"
	"slices"
	"time"

	"dfs/internal/dfs"
	"dfs/master/chunks"
	"dfs/master/placement"
	"dfs/master/repair"
)

// A chunkserver that was away for long comes back with replicas that others have taken the place
// of. Were they all deleted, it would be empty and the others as full as before. So those are
// completed and taken back in that are also on much fuller servers, and what is too many then goes
// from the fullest.

// reusesStray reports whether a server outside a chunk's configuration is to have its replica
// completed although there are enough that are alive. Otherwise the replica is to be deleted, and
// the next is asked about as if it were: its server tells only later how much emptier it is.
func (r *repairs) reusesStray(id dfs.ChunkID, server dfs.ServerID, rec *chunks.Record) bool {
	c := repair.Chunk{ID: id, Want: int(rec.Replication), Size: r.sizeOf(rec)}
	for _, s := range rec.Replicas {
		c.Members = append(c.Members, repair.Replica{Server: s, Health: repair.Good})
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	if n, _ := r.placer.Node(server); !n.Open() { // it has come back just now
		r.updatePlacerLocked()
	}
	if r.defectsOfLocked(id, server) == 0 && r.strayN < maxStrays && r.planner.ReusesStray(&c, server) {
		return true
	}
	if r.freed[server] == nil {
		r.freed[server] = &growth{}
	}
	r.freed[server].at(time.Now(), c.Size)
	if n, ok := r.placer.Node(server); ok {
		r.placer.SetFreeSpace(server, n.FreeBytes+c.Size, n.Fill-shareOf(c.Size, &n))
	}
	return false
}

// shareOf returns which part of a server so many bytes are.
func shareOf(bytes int64, n *placement.Node) float64 {
	return float64(bytes) / float64(max(1, n.Weight))
}

// placementNodesLocked returns the servers as they are once old replicas are gone that were to be
// deleted of late.
func (r *repairs) placementNodesLocked() []placement.Node {
	nodes := r.rs.fleet.placementNodes()
	for i := range nodes {
		if g := r.freed[nodes[i].ID]; g != nil {
			nodes[i].Fill -= shareOf(g.at(time.Now(), 0), &nodes[i])
		}
	}
	return nodes
}

// sizeOf guesses how much a copy of a chunk moves.
func (r *repairs) sizeOf(rec *chunks.Record) int64 {
	v, err := r.rs.meta.View()
	if err != nil {
		return 1 << rec.ChunkSizeLog2
	}
	defer v.Close()
	return bytesOf(v, rec)
}

// strayIsCurrent reports whether the target of a copy has an old replica whose log is the same as the
// source's: nobody has written since it was put out. Such a replica can join as if it had just been
// copied.
func (r *repairs) strayIsCurrent(ctx context.Context, c repair.Command) bool {
	r.mu.Lock()
	old := slices.ContainsFunc(r.strays[c.Chunk], func(s repair.Stray) bool { return s.Server == c.Target && !s.Bad })
	r.mu.Unlock()
	if !old {
		return false
	}
	there, err := r.rs.statReplica(ctx, c.Target, c.Chunk)
	if err != nil || there.GetState() == "corrupt" || there.GetDiscarded() || there.GetLastVersion() == 0 {
		return false
	}
	source, err := r.rs.statReplica(ctx, c.Source, c.Chunk)
	return err == nil && source.GetState() != "corrupt" && source.GetLastVersion() == there.GetLastVersion() && source.GetSeq() == there.GetSeq()
}
