package fleet

import (
	"maps"
	"math/rand/v2"
	"slices"
	"time"

	"dfs/internal/dfs"
	"dfs/master/internal/replica/cluster"
	"dfs/master/internal/replica/placement"
	dfsv1 "dfs/proto/dfs/v1"
)

// This file has the fleet's placement of chunks.

// Choice is the result of Place.
type Choice struct {
	Servers []dfs.ServerID // primary first
	Headcount
}

// Headcount counts servers by whether they can take a replica.
type Headcount struct {
	Known  int // servers that ever registered
	Live   int // known servers that are alive and not draining
	Full   int // live servers without space; Place sets 0 if enough will have space once the coming ones arrive
	coming int // servers that are away or not ready, and neither dead nor known to be full
}

// placing is the fleet's state for placement.
type placing struct {
	placer   *placement.Placer
	outdated bool                   // the placer's ring does not match the servers
	recent   map[dfs.ServerID]int64 // chunks placed since the server's last heartbeat
	turns    placement.Turns
	growth   map[dfs.ServerID]*Growth // has every server of the census
	// forRepair lists the servers that have changed since the repair planner's placer was updated.
	forRepair []dfs.ServerID
}

func newPlacing() placing {
	return placing{placer: placement.NewPlacer(nil, placement.Options{}), recent: map[dfs.ServerID]int64{}, growth: map[dfs.ServerID]*Growth{}}
}

// growthFor is how long a newly placed chunk counts at full size in addition to the usage in
// heartbeats; the actual time is up to twice that. By then most chunks have been written and
// reported.
const growthFor = 5 * time.Second

// Growth sums the bytes of the chunks that were recently placed on a server.
type Growth struct {
	since       time.Time // start of the current period
	now, before int64     // bytes in the current and the previous period of growthFor
}

// At adds more bytes at time t and returns the recent total.
func (g *Growth) At(t time.Time, more int64) int64 {
	if age := t.Sub(g.since); age >= growthFor {
		if g.before = g.now; age >= 2*growthFor {
			g.before = 0
		}
		g.since, g.now = t, 0
	}
	g.now += more
	return g.now + g.before
}

// Place chooses up to n servers for a new chunk of the given size. It prefers servers that are
// alive and will still have space once their recently placed chunks are written. If there are too
// few, it accepts servers with space for a half, a quarter and so on of the chunk, because chunks
// are seldom full. Finally it accepts servers whose heartbeat is slightly late. It takes servers of
// other classes only if the given one lacks servers, space, machines or a second rack.
func (f *Fleet) Place(chunk dfs.ChunkID, class string, n int, near dfs.ServerID, chunkSize int64) Choice {
	req := placement.Request{Chunk: chunk, Class: class, Replicas: n, Near: near, NeedBytes: chunkSize}
	c, ok := f.tryPlace(req, false)
	if !ok {
		f.UpdateRing()
		c, _ = f.tryPlace(req, true)
	}
	return c
}

// tryPlace is Place with the present ring. Unless final is set, it does nothing and returns false
// if the ring is outdated and either is quick to build or has too few servers for the chunk.
func (f *Fleet) tryPlace(req placement.Request, final bool) (Choice, bool) {
	f.mu.Lock()
	defer f.mu.Unlock()
	now := time.Now()
	f.syncLocked(now)
	need := dfs.MinReplicas(req.Replicas, f.minReplicas)
	c := Choice{Servers: f.chooseLocked(req, need), Headcount: f.census.heads}
	if !final && f.placing.outdated && (len(f.census.servers) <= smallRing || len(c.Servers) < req.Replicas) {
		return Choice{}, false
	}
	f.placing.turns.Record(c.Servers, now)
	for _, id := range c.Servers {
		f.placing.growth[id].At(now, req.NeedBytes)
		f.placing.recent[id]++
		f.placing.placer.Set(f.newChunkNodeLocked(id, now))
		f.noteForRepairLocked(f.census.servers[id])
	}
	if c.Live-c.Full+c.coming >= need {
		c.Full = 0
	}
	return c, true
}

// maxClassReserve bounds how much of the space that is reserved for recent chunks can send a chunk
// to another class. Without it, a burst of small files would leave a class that has ample space.
const maxClassReserve = 2 * dfs.GiB

// chooseLocked chooses the servers of a new chunk. It tries the chunk's class alone first, and
// takes other servers in place of those that are about to be full.
func (f *Fleet) chooseLocked(req placement.Request, need int) []dfs.ServerID {
	p := &f.placing
	if ring := p.placer.Ring(); ring.Classes() == 1 || !ring.HasClass(req.Class) {
		return f.chooseApartLocked(req, need)
	}
	req.OnlyClass = true
	own := p.choose(req, 0)
	if own.OneRack && own.Short == 0 {
		own.Replicas = own.Replicas[:req.Replicas-1]
	}
	req.Existing = slices.DeleteFunc(own.Replicas, func(id dfs.ServerID) bool {
		s := f.census.servers[id]
		return s.late || s.Full(req.NeedBytes+min(p.growth[id].At(time.Now(), 0), maxClassReserve))
	})
	if req.Replicas -= len(req.Existing); req.Replicas == 0 {
		return req.Existing
	}
	if req.OnlyClass = false; len(req.Existing) > 0 {
		req.Near = 0
	}
	return slices.Concat(req.Existing, f.chooseApartLocked(req, need-len(req.Existing)))
}

// chooseApartLocked is choose, but ignores the space that is reserved for recent chunks if that
// spreads the replicas over machines or racks. A burst of small files reserves more than a disk
// has.
func (f *Fleet) chooseApartLocked(req placement.Request, need int) []dfs.ServerID {
	got := f.placing.choose(req, need)
	if !got.Crowded && !got.OneRack {
		return got.Replicas
	}
	size := req.NeedBytes
	req.NeedBytes = 0
	other := f.placing.placer.Choose(req)
	isFull := func(id dfs.ServerID) bool { return f.census.servers[id].Full(size) }
	if btoi(other.Crowded)+btoi(other.OneRack) < btoi(got.Crowded)+btoi(got.OneRack) && other.Short <= got.Short && !slices.ContainsFunc(other.Replicas, isFull) {
		return other.Replicas
	}
	return got.Replicas
}

// choose relaxes the request step by step until it has enough servers. It ignores partitions only
// if it would otherwise have fewer than need.
func (p *placing) choose(req placement.Request, need int) placement.Choice {
	got := p.placer.Choose(req)
	for got.Short > 0 && req.NeedBytes > 0 {
		if req.NeedBytes /= 2; req.NeedBytes < dfs.MinChunkSize {
			req.NeedBytes, req.AllowLate = 0, true
		}
		if more := p.placer.Choose(req); more.Short < got.Short {
			got = more
		}
	}
	if len(got.Replicas) < need {
		req.IgnorePartitions = true // the partition may have healed
		got = p.placer.Choose(req)
	}
	return got
}

// PlaceOnKnown chooses up to n servers at random, whether or not they can take a replica now. It
// prefers those that are neither dead nor draining, then those of the class, and then different
// machines.
func (f *Fleet) PlaceOnKnown(class string, n int) (chosen []dfs.ServerID) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.syncLocked(time.Now())
	left := slices.Sorted(maps.Keys(f.census.servers))
	rand.Shuffle(len(left), func(i, j int) { left[i], left[j] = left[j], left[i] })
	machines := map[string]bool{}
	penalty := func(id dfs.ServerID) int {
		s := f.census.servers[id]
		return 4*btoi(s.Draining || s.State == cluster.Dead) + 2*btoi(s.Class != class) + btoi(machines[s.Machine])
	}
	for len(chosen) < n && len(left) > 0 {
		best := slices.MinFunc(left, func(a, b dfs.ServerID) int { return penalty(a) - penalty(b) })
		chosen, machines[f.census.servers[best].Machine] = append(chosen, best), true
		left = slices.DeleteFunc(left, func(id dfs.ServerID) bool { return id == best })
	}
	return chosen
}

// Ring returns the present ring.
func (f *Fleet) Ring() *placement.Ring {
	f.mu.Lock()
	defer f.mu.Unlock()
	return f.placing.placer.Ring()
}

// MarginProto converts a margin, which may be nil, for a reply.
func (f *Fleet) MarginProto(m *placement.Margin) *dfsv1.Margin {
	if m == nil {
		return nil
	}
	return &dfsv1.Margin{Servers: uint32(m.Servers), Machines: uint32(m.Machines), Racks: uint32(m.Racks), OneRack: f.Ring().Racks() < 2}
}

// HasClass reports whether any server is of a class.
func (f *Fleet) HasClass(class string) bool { return f.Ring().HasClass(class) }

// HasClasses reports whether the servers are of several classes.
func (f *Fleet) HasClasses() bool { return f.Ring().Classes() > 1 }

// Outside reports whether data of a class is out of place on one of the servers.
func (f *Fleet) Outside(class string, servers []dfs.ServerID) bool {
	f.mu.Lock()
	defer f.mu.Unlock()
	ring := f.placing.placer.Ring()
	return slices.ContainsFunc(servers, func(id dfs.ServerID) bool { return ring.Outside(class, id) })
}

// smallRing is the number of servers up to which a ring is built as soon as it is needed. A larger
// one is built at the next tick, so that many registrations share one build. Until then the old
// ring serves, and only a server's position, rack and share are out of date.
const smallRing = 64

// UpdateRing builds a new ring if the present one is outdated. It does not hold f.mu meanwhile.
func (f *Fleet) UpdateRing() {
	f.ringMu.Lock()
	defer f.ringMu.Unlock()
	ring, nodes, outdated := f.ringInput()
	if !outdated {
		return
	}
	ring = ring.With(nodes, placement.Options{})

	f.mu.Lock()
	defer f.mu.Unlock()
	now := time.Now()
	f.syncLocked(now)
	p := &f.placing
	p.placer.UseRing(ring, func(id dfs.ServerID) placement.Node { return f.newChunkNodeLocked(id, now) })
	p.outdated = ring.Len() != len(f.census.servers) // servers may have changed during the build
	for id := range f.census.servers {
		p.outdated = !p.placer.Set(f.newChunkNodeLocked(id, now)) || p.outdated
	}
}

// ringInput returns the present ring and, if it is outdated, the nodes of the next one.
func (f *Fleet) ringInput() (ring *placement.Ring, nodes []placement.Node, outdated bool) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.syncLocked(time.Now())
	if f.placing.outdated {
		for id := range f.census.servers {
			nodes = append(nodes, f.nodeLocked(id))
		}
	}
	return f.placing.placer.Ring(), nodes, f.placing.outdated
}

// add adds a server to the counts, or subtracts it if sign is -1. It is full if it has less than
// freeBytes. A draining server takes no replicas, and counts only as known.
func (c *Headcount) add(s *censusEntry, freeBytes int64, sign int) {
	c.Known += sign
	full := s.Ready() && s.Full(freeBytes)
	switch {
	case s.Draining:
	case s.alive && s.Ready():
		c.Live += sign
		c.Full += sign * btoi(full)
	case s.State != cluster.Dead && !full:
		c.coming += sign
	}
}

// Others counts the servers that are not members of a chunk, and stops once enough of them have
// space. A server with less than freeBytes is full, and one that is briefly away counts as live.
func (f *Fleet) Others(members []dfs.ServerID, freeBytes int64, enough int) Headcount {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.syncLocked(time.Now())
	var c Headcount
	for id, s := range f.census.servers {
		if c.Live-c.Full+c.coming >= enough {
			break
		}
		if !slices.Contains(members, id) {
			c.add(s, freeBytes, 1)
		}
	}
	c.Live += c.coming
	return c
}

// nodeLocked converts a server to a placement node. The load is the last reported one plus the
// chunks placed since. Full means that the server takes no replicas, whatever its free space. A
// forgotten server has no weight.
func (f *Fleet) nodeLocked(id dfs.ServerID) placement.Node {
	s := f.census.servers[id]
	if s == nil {
		return placement.Node{ID: id}
	}
	return placement.Node{
		ID: id, Weight: s.weight, Rack: s.Rack, Class: s.Class, Load: s.Chunks + f.placing.recent[id], Full: !s.alive || !s.Ready(), Draining: s.Draining,
		Slow: s.Avoided || f.Partitions.isolated(id), FreeBytes: max(1, s.MaxDiskFree()), Fill: s.Fill(), Unreachable: f.Partitions.of(id),
		Machine: s.Machine, SpaceBytes: s.Used + s.Free, Budgets: s.Budgets,
	}
}

// newChunkNodeLocked is nodeLocked for the placement of new chunks, which also reserves space for
// recently placed chunks and avoids servers that are busy or may have stopped. Repair reserves
// none, because most of those chunks stay small for a long time.
func (f *Fleet) newChunkNodeLocked(id dfs.ServerID, now time.Time) placement.Node {
	n := f.nodeLocked(id)
	if s := f.census.servers[id]; s != nil {
		n.Full, n.Late = n.Full || n.FreeBytes < dfs.MinChunkSize, s.late
		n.FreeBytes = max(1, n.FreeBytes-f.placing.growth[id].At(now, 0))
		n.Busy = f.placing.turns.Busy(id, s.WriteRate, now)
	}
	return n
}

func btoi(b bool) int {
	if b {
		return 1
	}
	return 0
}
