package replicas

import (
	"cmp"
	"slices"
	"time"

	"dfs/internal/dfs"
	"dfs/master/cluster"
	"dfs/master/placement"
)

// The fleet's placement of chunks.

// choice is what place found, or others counted.
type choice struct {
	servers []dfs.ServerID // primary first
	known   int            // servers that ever registered
	live    int            // of those, alive now, and not being emptied
	full    int            // of those, without room; 0 when there will be enough that have some once those have come that are away for a moment
	coming  int            // those: not alive, or not ready, and neither dead nor known to be full
}

// growthFor is how long a chunk that was placed on a server counts in full beside what heartbeats
// say, give or take as much. By then most are written, and told of.
const growthFor = 5 * time.Second

// growth is the room, in bytes, of the chunks that were placed on a server of late.
type growth struct {
	since       time.Time // of now
	now, before int64     // in this period of growthFor, and in the one before
}

// at returns the growth at an instant, after adding some.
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

// place chooses up to n servers for a new chunk of the given size among those that are alive and
// have room, also once the chunks are written that were placed there of late. Where there are too
// few of these, servers with room for a half or a quarter of it are better than none, as chunks are
// seldom full, and so are those that were not heard for a moment.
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
		case now.Sub(s.HeardAt) >= dfs.SilentAfter: // which may have stopped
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
		req.IgnorePartitions = true // they may reach one another again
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

// count adds a server, which is full with less than so much room. One that is being emptied takes
// nothing, and does not count.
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

// others counts the servers beside those of a chunk; one with less room than that is full, and one
// that is away for a moment counts as alive.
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

// nodesLocked turns servers into placement's nodes. Load and room are what the server last reported
// and what was placed on it since.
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

// placer copies for the repair planner: it must not hold the fleet's lock while it plans.
func (f *fleet) placementNodes() []placement.Node {
	f.mu.Lock()
	defer f.mu.Unlock()
	now := time.Now()
	all := f.state.Snapshot(now)
	nodes := f.nodesLocked(all, now)
	for i, s := range all {
		// What was placed there of late is small for long. Full says that the server takes nothing,
		// whatever room it has.
		nodes[i].FreeBytes, nodes[i].Full = max(1, s.MaxDiskFree()), !aliveNow(s, now) || !s.Ready()
	}
	return nodes
}

// chain orders the servers of a configuration: the present primary stays if it is among them and
// alive, and those that are alive come first.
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
