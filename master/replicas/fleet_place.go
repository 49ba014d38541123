package replicas

import (
	"cmp"
	"slices"
	"time"

	"dfs/internal/dfs"
	"dfs/master/cluster"
	"dfs/master/placement"
)

// This file has the fleet's placement of chunks.

// choice is the result of place or others.
type choice struct {
	servers []dfs.ServerID // primary first
	known   int            // servers that ever registered
	live    int            // known servers that are alive and not draining
	full    int            // live servers without space; place sets 0 if enough will have space once the coming ones arrive
	coming  int            // servers that are away or not ready, and neither dead nor known to be full
}

// growthFor is how long a newly placed chunk counts at full size in addition to the usage in
// heartbeats; the actual time is up to twice that. By then most chunks have been written and
// reported.
const growthFor = 5 * time.Second

// growth sums the bytes of the chunks that were recently placed on a server.
type growth struct {
	since       time.Time // start of the current period
	now, before int64     // bytes in the current and the previous period of growthFor
}

// at adds more bytes at time t and returns the recent total.
func (g *growth) at(t time.Time, more int64) int64 {
	if age := t.Sub(g.since); age >= growthFor {
		if g.before = g.now; age >= 2*growthFor {
			g.before = 0
		}
		g.since, g.now = t, 0
	}
	g.now += more
	return g.now + g.before
}

// place chooses up to n servers for a new chunk of the given size. It prefers servers that are
// alive and will still have space once their recently placed chunks are written. If there are too
// few, it accepts servers with space for a half, a quarter and so on of the chunk, because chunks
// are seldom full. Finally it accepts servers whose heartbeat is slightly late.
func (f *fleet) place(chunk dfs.ChunkID, n int, near dfs.ServerID, chunkSize int64) choice {
	f.mu.Lock()
	defer f.mu.Unlock()
	now := time.Now()
	all := f.refreshPlacerLocked(now)
	c := choice{known: len(all)}
	var exclude, late []dfs.ServerID
	for _, s := range all {
		c.count(s, dfs.MinChunkSize, now)
		switch {
		case !aliveNow(s, now), !s.Ready():
			exclude = append(exclude, s.ID)
		case now.Sub(s.HeardAt) >= dfs.SilentAfter: // it may have stopped
			late = append(late, s.ID)
		}
	}
	req := placement.Request{Chunk: chunk, Replicas: n, Near: near, Exclude: slices.Concat(exclude, late), NeedBytes: chunkSize}
	got := f.placer.Choose(req)
	for got.Short > 0 && req.NeedBytes > 0 {
		if req.NeedBytes /= 2; req.NeedBytes < dfs.MinChunkSize {
			req.NeedBytes, req.Exclude = 0, exclude
		}
		if more := f.placer.Choose(req); more.Short < got.Short {
			got = more
		}
	}
	if len(got.Replicas) < dfs.MinReplicas(n, f.minReplicas) {
		req.IgnorePartitions = true // the partition may have healed
		got = f.placer.Choose(req)
	}
	for _, id := range got.Replicas {
		f.growthLocked(id).at(now, chunkSize)
		f.recent[id]++
		f.placer.AddLoad(id, 1)
	}
	c.servers = got.Replicas
	if c.live-c.full+c.coming >= dfs.MinReplicas(n, f.minReplicas) {
		c.full = 0
	}
	return c
}

func (f *fleet) growthLocked(id dfs.ServerID) *growth {
	g := f.growth[id]
	if g == nil {
		g = &growth{}
		f.growth[id] = g
	}
	return g
}

// count adds a server, which is full if it has less than freeBytes. A draining server takes no
// replicas, and does not count.
func (c *choice) count(s cluster.Server, freeBytes int64, now time.Time) {
	full := s.Ready() && s.Full(freeBytes)
	switch {
	case s.Draining:
	case aliveNow(s, now) && s.Ready():
		c.live++
		c.full += btoi(full)
	case s.State != cluster.Dead && !full:
		c.coming++
	}
}

// others counts the servers that are not members of a chunk. A server with less than freeBytes is
// full, and one that is briefly away counts as live.
func (f *fleet) others(members []dfs.ServerID, freeBytes int64) choice {
	f.mu.Lock()
	defer f.mu.Unlock()
	now := time.Now()
	var c choice
	for _, s := range f.state.Snapshot(now) {
		if slices.Contains(members, s.ID) {
			continue
		}
		c.known++
		c.count(s, freeBytes, now)
	}
	c.live += c.coming
	return c
}

// refreshPlacerLocked brings the placer up to date and returns all servers in order of id.
func (f *fleet) refreshPlacerLocked(now time.Time) []cluster.Server {
	all := f.state.Snapshot(now)
	nodes := f.nodesLocked(all, now)
	if f.placed != f.state.Changes() {
		f.placed = f.state.Changes()
		f.placer.Update(nodes)
		return all
	}
	for _, n := range nodes {
		if have, ok := f.placer.Node(n.ID); !ok || have.Weight != n.Weight || have.Slow != n.Slow || !slices.Equal(have.Unreachable, n.Unreachable) {
			f.placer.Update(nodes)
			return all
		}
		f.placer.SetLoad(n.ID, n.Load, n.Full, n.Draining)
		f.placer.SetFreeSpace(n.ID, n.FreeBytes, n.Fill)
	}
	return all
}

// nodesLocked converts servers to placement nodes. Load and free space are the last reported
// values, adjusted for the chunks placed since.
func (f *fleet) nodesLocked(all []cluster.Server, now time.Time) []placement.Node {
	nodes := make([]placement.Node, 0, len(all))
	for _, s := range all {
		nodes = append(nodes, placement.Node{
			ID: s.ID, Weight: s.Capacity, Rack: s.Rack, Load: s.Chunks + f.recent[s.ID], Full: s.Full(dfs.MinChunkSize), Draining: s.Draining, Slow: s.Slow(),
			FreeBytes: max(1, s.MaxDiskFree()-f.growthLocked(s.ID).at(now, 0)), Fill: s.Fill(), Unreachable: f.partitions.of(s.ID),
		})
	}
	return nodes
}

// placementNodes returns a copy of the nodes for the repair planner, which must not hold fleet.mu
// while it plans.
func (f *fleet) placementNodes() []placement.Node {
	f.mu.Lock()
	defer f.mu.Unlock()
	now := time.Now()
	all := f.state.Snapshot(now)
	nodes := f.nodesLocked(all, now)
	for i, s := range all {
		// Ignore recently placed chunks, which stay small for a long time. Full here means that the
		// server takes no replicas, whatever its free space.
		nodes[i].FreeBytes, nodes[i].Full = max(1, s.MaxDiskFree()), !aliveNow(s, now) || !s.Ready()
	}
	return nodes
}

// chain orders the servers of a configuration so that those that are alive come first. The sort is
// stable, so a primary that is alive stays primary.
func chain(replicas []dfs.ServerID, alive func(dfs.ServerID) bool) []dfs.ServerID {
	ordered := slices.Clone(replicas)
	slices.SortStableFunc(ordered, func(a, b dfs.ServerID) int {
		return cmp.Compare(btoi(alive(b)), btoi(alive(a)))
	})
	return ordered
}

func btoi(b bool) int {
	if b {
		return 1
	}
	return 0
}
