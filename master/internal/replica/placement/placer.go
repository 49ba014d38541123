package placement

import (
	"cmp"
	"math/bits"
	"slices"

	"dfs/internal/dfs"
)

// BoundFactor is the factor by which a server may exceed its share of the load.
const BoundFactor = 1.25

// Placer chooses servers by ring position and load. It has no lock, so calls must not overlap.
// Changing one server costs O(log n). The ring needs a rebuild only if servers, sites or classes
// change, or weights change noticeably.
type Placer struct {
	opts  Options
	ring  *Ring
	nodes []Node // ascending by ID, parallel to ring.nodes, with current load and flags
	open  openIndex

	sums []openSums // parallel to ring.classes

	changes, memberChanges uint64
}

// openSums are sums over the open nodes of one class (see Node.Open).
type openSums struct{ load, weight float64 }

// NewPlacer returns a placer over the nodes.
func NewPlacer(nodes []Node, opts Options) *Placer {
	p := &Placer{opts: opts, ring: NewRing(nodes, opts)}
	p.adopt(sortedNodes(nodes))
	return p
}

// Update replaces all nodes, loads and flags, and reports whether it had to rebuild the ring.
func (p *Placer) Update(nodes []Node) (rebuilt bool) {
	sorted := sortedNodes(nodes)
	counts, unit := pointCounts(sorted, p.opts)
	same := unit == p.ring.unit && slices.Equal(counts, p.ring.counts) &&
		slices.EqualFunc(sorted, p.ring.nodes, func(a, b Node) bool { return a.ID == b.ID && a.site() == b.site() && a.Class == b.Class })
	ring := p.ring
	if !same {
		ring = ring.with(sorted, p.opts)
	}
	p.replace(ring, sorted)
	return !same
}

// UseRing replaces the ring with one that was built elsewhere. node returns the current state of
// each of its servers.
func (p *Placer) UseRing(ring *Ring, node func(dfs.ServerID) Node) {
	sorted := make([]Node, len(ring.nodes))
	for i := range sorted {
		sorted[i] = node(ring.nodes[i].ID)
	}
	p.replace(ring, sorted)
}

// replace installs a ring and the nodes that match it, and counts the change.
func (p *Placer) replace(ring *Ring, sorted []Node) {
	sameGroups := slices.Equal(ring.machine, p.ring.machine) && slices.Equal(ring.rack, p.ring.rack) &&
		slices.Equal(ring.class, p.ring.class) && slices.Equal(ring.classes, p.ring.classes)
	p.ring = ring
	if !sameGroups || !slices.EqualFunc(sorted, p.nodes, func(a, b Node) bool { return a.ID == b.ID && a.Rack == b.Rack && a.Open() == b.Open() }) {
		p.changes++
		p.memberChanges++
	} else if !slices.EqualFunc(sorted, p.nodes, func(a, b Node) bool { return !a.gainedSpace(&b) }) {
		p.changes++
	}
	p.adopt(sorted)
}

// Set replaces the state of one server, and reports whether the ring still matches it. The ring
// does not if it lacks the server, which Set then ignores, or if the server has another site or
// class, or needs another number of virtual nodes. The placer keeps working with the old ring.
func (p *Placer) Set(n Node) (matches bool) {
	i, ok := p.ring.index(n.ID)
	if !ok {
		return false
	}
	if before := &p.nodes[i]; n.Open() != before.Open() {
		p.changes++
		p.memberChanges++
	} else if n.gainedSpace(before) {
		p.changes++
	}
	p.count(i, -1)
	p.nodes[i] = n
	p.count(i, 1)
	p.open.set(i, &n)
	return n.site() == p.ring.nodes[i].site() && n.Class == p.ring.nodes[i].Class && pointCount(n.Weight, p.ring.unit) == p.ring.counts[i]
}

// adopt installs nodes that match the ring and recomputes the sums.
func (p *Placer) adopt(sorted []Node) {
	p.nodes = sorted
	p.sums, p.open = make([]openSums, len(p.ring.classes)), newOpenIndex(p.ring)
	for i := range p.nodes {
		p.open.set(i, &p.nodes[i])
		p.count(i, 1)
	}
}

// count adds node i to the sums over open nodes, or subtracts it if sign is -1.
func (p *Placer) count(i int, sign float64) {
	if n := &p.nodes[i]; n.Open() {
		sums := &p.sums[p.ring.class[i]]
		sums.load += sign * float64(n.Load)
		sums.weight += sign * float64(n.Weight)
	}
}

// Open reports whether the node may take replicas.
func (n *Node) Open() bool { return n.Weight > 0 && !n.Full && !n.Draining }

// Fits reports whether the node has free space for a replica of the given size.
func (n *Node) Fits(bytes int64) bool { return n.FreeBytes == 0 || n.FreeBytes >= bytes }

// FillWith returns the node's fill once it has stored more bytes.
func (n *Node) FillWith(bytes int64) float64 {
	if n.SpaceBytes == 0 {
		return n.Fill
	}
	return n.Fill + float64(bytes)/float64(n.SpaceBytes)
}

// gainedSpace reports whether a replica that did not fit before may fit now. It ignores gains
// within one power of two.
func (n *Node) gainedSpace(before *Node) bool {
	step := func(n *Node) int { return bits.Len64(uint64(n.FreeBytes)) }
	return n.FreeBytes > 0 && before.FreeBytes > 0 && step(n) > step(before)
}

// Changes returns a counter that grows whenever Update, UseRing or Set changes which servers can
// take replicas. A replica that could not be placed before may then find a server.
func (p *Placer) Changes() uint64 { return p.changes }

// MemberChanges is like Changes, but ignores updates in which a server only gained free space, as
// it does after a copy that did not fit.
func (p *Placer) MemberChanges() uint64 { return p.memberChanges }

// HasTarget reports whether a server other than the holders can take a replica of the given size.
func (p *Placer) HasTarget(holders []dfs.ServerID, bytes int64) bool {
	return p.open.any(search{kinds: allKinds, bytes: bytes, class: anyClass}, func(i int) bool {
		return p.nodes[i].Fits(bytes) && !slices.Contains(holders, p.nodes[i].ID)
	})
}

// Ring returns the current ring.
func (p *Placer) Ring() *Ring { return p.ring }

// Node returns a server with its current load and flags.
func (p *Placer) Node(id dfs.ServerID) (Node, bool) {
	i, ok := p.ring.index(id)
	if !ok {
		return Node{}, false
	}
	return p.nodes[i], true
}

// Len returns the number of servers.
func (p *Placer) Len() int { return len(p.nodes) }

// SetFreeSpace records a server's free space and fill. It ignores unknown servers.
func (p *Placer) SetFreeSpace(id dfs.ServerID, freeBytes int64, fill float64) {
	if i, ok := p.ring.index(id); ok {
		p.nodes[i].FreeBytes, p.nodes[i].Fill = freeBytes, fill
		p.open.set(i, &p.nodes[i])
	}
}

// AddLoad adds delta to a server's load, so that choices made before its next heartbeat account for
// earlier choices. A load never falls below zero. It ignores unknown servers.
func (p *Placer) AddLoad(id dfs.ServerID, delta int64) {
	if i, ok := p.ring.index(id); ok {
		p.count(i, -1)
		p.nodes[i].Load = max(0, p.nodes[i].Load+delta)
		p.count(i, 1)
	}
}

// Request asks for servers for one chunk.
type Request struct {
	Chunk dfs.ChunkID
	// Replicas is how many servers to choose, not counting Existing.
	Replicas int
	// Near is the chunkserver on the writer's host, or 0. As far as the rules allow, the first
	// replica goes to that server, or else to one in its rack.
	Near dfs.ServerID
	// Existing are the replicas that stay. They are not chosen again, and count in their domains.
	Existing []dfs.ServerID
	// Exclude lists further servers that must not be chosen.
	Exclude []dfs.ServerID
	// Size is the load that one replica adds, in the unit of Node.Load. The default is 1.
	Size int64
	// NeedBytes is the free space that a server must have.
	NeedBytes int64
	// IgnorePartitions allows servers that cannot reach one another.
	IgnorePartitions bool
	// AllowLate allows servers that have missed heartbeats.
	AllowLate bool
	// PerRack, unless it is 0, is the most servers that one rack may have, with those in Existing.
	// It replaces the rule to span two racks, and is never relaxed.
	PerRack int
	// PerMachine is the same for machines. With 0 the limit is that of Ring.ReplicaSpread, which is
	// relaxed if there are too few servers otherwise, except with OnlyClass.
	PerMachine int
	// Class is the class that the servers should have. With OnlyClass, no others are chosen.
	Class     string
	OnlyClass bool
	// MaxFill, unless it is 0, is the highest Node.Fill that a server may have with NeedBytes more.
	MaxFill float64
}

// Choice is the answer to a Request.
type Choice struct {
	// Replicas are the chosen servers, primary first, at most as many as requested.
	Replicas []dfs.ServerID
	// Short is the number of requested replicas for which no server was found.
	Short int
	// OneRack is true if all existing and chosen replicas are in one rack, because no server in the
	// other racks can take the chunk.
	OneRack bool
	// Crowded is true if a machine has more than its share of the replicas, because no server on
	// the other machines can take the chunk.
	Crowded bool
	// OverBound is the number of chosen servers that exceed the load bound, because no other server
	// satisfied the more important rules.
	OverBound int
}

// Choose picks servers by the rules in the package comment. It does not change loads, so call
// AddLoad for the replicas that are created.
func (p *Placer) Choose(req Request) Choice {
	c := chooser{p: p, req: req, hash: chunkHash(req.Chunk), size: float64(max(1, req.Size)), oneRack: -1}
	if c.class = p.ring.classIndex(req.Class); c.class == anyClass && req.OnlyClass {
		return c.choice()
	}
	copies := len(req.Existing) + req.Replicas
	c.perMachine = cmp.Or(req.PerMachine, p.ring.ReplicaSpread(req.Class, copies).PerMachine)
	for _, id := range req.Existing {
		if i, ok := p.ring.index(id); ok {
			c.add(i)
		}
	}
	for len(c.picked) < req.Replicas {
		i := c.next()
		for i < 0 && req.PerMachine == 0 && !req.OnlyClass && 0 < c.perMachine && c.perMachine < copies {
			c.perMachine++
			i = c.next()
			c.crowded = c.crowded || i >= 0
		}
		if i < 0 {
			break
		}
		c.picked = append(c.picked, i)
		c.add(i)
	}
	if c.replaced {
		c.restoreRingOrder()
	}
	return c.choice()
}

// chooser holds the state of one call to Choose.
type chooser struct {
	p     *Placer
	req   Request
	hash  uint64
	size  float64
	class int // the index of the requested class, or anyClass if it has no server

	picked    []int // indexes of nodes
	oneRack   int   // the rack of all replicas so far; -1 if there are none yet, -2 if they span racks
	racks     []int // with PerRack: the rack of each replica so far
	fullRacks []int // those that have reached the limit
	overBound int
	replaced  bool // a less busy node has replaced another

	perMachine int   // 0: no limit
	machines   []int // with a limit: the machine of each replica so far
	crowded    bool  // the limit had to be raised
}

// add records that node i holds a replica.
func (c *chooser) add(i int) {
	if c.perMachine > 0 {
		c.machines = append(c.machines, c.p.ring.machine[i])
	}
	if c.req.PerRack > 0 {
		rack := c.p.ring.rack[i]
		if c.racks = append(c.racks, rack); occurrences(c.racks, rack) == c.req.PerRack {
			c.fullRacks = append(c.fullRacks, rack)
		}
	}
	switch rack := c.p.ring.rack[i]; c.oneRack {
	case -1:
		c.oneRack = rack
	case rack:
	default:
		c.oneRack = -2
	}
}

func occurrences(list []int, x int) (n int) {
	for _, other := range list {
		if other == x {
			n++
		}
	}
	return n
}

// next returns the node for the next replica, or -1.
func (c *chooser) next() int {
	if c.req.PerRack > 0 {
		return c.best(c.fullRacks)
	}
	last := len(c.picked) == c.req.Replicas-1
	if last && c.oneRack >= 0 && len(c.p.ring.racks) > 1 {
		if i := c.best([]int{c.oneRack}); i >= 0 {
			return i
		}
	}
	if len(c.picked) == 0 && c.req.Near != 0 {
		if i, ok := c.p.ring.index(c.req.Near); ok {
			if c.allowed(i) && c.within(i) && !c.p.nodes[i].Slow && (c.class == anyClass || c.class == c.p.ring.class[i]) {
				return i
			}
			if i := c.first(c.search(c.class, []int{c.p.ring.rack[i]}, true, false)); i >= 0 {
				return i
			}
		}
	}
	return c.best(nil)
}

// search describes the slow nodes of a class, or the others, that the request may use, inside or
// outside the given racks.
func (c *chooser) search(class int, racks []int, inside, slow bool) search {
	return search{class: class, racks: racks, inside: inside, kinds: 1<<kindOf(slow, false) | 1<<kindOf(slow, c.req.AllowLate), bytes: c.req.NeedBytes}
}

// best is bestOf for the requested class, and then for all classes.
func (c *chooser) best(avoid []int) int {
	i := c.bestOf(c.class, avoid)
	if i < 0 && c.class != anyClass && !c.req.OnlyClass && len(c.p.ring.classes) > 1 {
		return c.bestOf(anyClass, avoid)
	}
	return i
}

// bestOf returns the first allowed node of a class in ring order that is outside the given racks
// and within the load bound, or else the one with the least load per weight. It considers slow
// nodes only if no other is allowed, and returns -1 if none is.
func (c *chooser) bestOf(class int, avoid []int) int {
	for _, slow := range []bool{false, true} {
		s := c.search(class, avoid, false, slow)
		if i := c.first(s); i >= 0 {
			return i
		}
		if i := c.leastLoaded(s); i >= 0 {
			c.overBound++
			return i
		}
	}
	return -1
}

// A walk along the ring ends soon if many nodes are acceptable, and the index lists them quickly if
// they are few. first walks shortWalk virtual nodes, then asks the index for up to fewNodes.
const (
	shortWalk = 32
	fewNodes  = 16
)

// first returns the first node in ring order that s describes and that is allowed and within the
// load bound, or -1. If that node is busy, it may return a later one.
func (c *chooser) first(s search) int {
	ring := c.p.ring
	accept := func(i int) bool {
		return s.describes(&c.p.nodes[i], ring.rack[i], ring.class[i]) && c.within(i) && c.allowed(i)
	}
	if i := ring.first(c.hash, shortWalk, accept); i >= 0 {
		return c.leastBusy(i, accept)
	}
	few := make([]int, 0, fewNodes)
	many := c.p.open.any(s, func(i int) bool {
		if ring.counts[i] > 0 && accept(i) {
			few = append(few, i)
		}
		return len(few) == fewNodes
	})
	if many {
		return ring.first(c.hash, ring.Points(), accept)
	}
	return ring.nearest(c.hash, few)
}

// leastLoaded returns the allowed node with the least load per weight among those that s describes,
// or -1.
func (c *chooser) leastLoaded(s search) int {
	least, leastLoad := -1, 0.0
	c.p.open.any(s, func(i int) bool {
		load := float64(c.p.nodes[i].Load) / float64(c.p.nodes[i].Weight)
		if (least < 0 || load < leastLoad || load == leastLoad && i < least) && c.allowed(i) {
			least, leastLoad = i, load
		}
		return false
	})
	return least
}

// allowed reports whether rule 1 and the limit for machines permit node i.
func (c *chooser) allowed(i int) bool {
	n := &c.p.nodes[i]
	if c.perMachine > 0 && occurrences(c.machines, c.p.ring.machine[i]) >= c.perMachine {
		return false
	}
	if len(n.Unreachable) > 0 && !c.req.IgnorePartitions && slices.ContainsFunc(n.Unreachable, c.holds) {
		return false
	}
	return n.Open() && (!n.Late || c.req.AllowLate) && n.Fits(c.req.NeedBytes) && (c.req.MaxFill == 0 || n.FillWith(c.req.NeedBytes) <= c.req.MaxFill) &&
		!slices.Contains(c.picked, i) && !slices.Contains(c.req.Existing, n.ID) && !slices.Contains(c.req.Exclude, n.ID)
}

// holds reports whether a server has an existing replica or was already picked.
func (c *chooser) holds(id dfs.ServerID) bool {
	i, ok := c.p.ring.index(id)
	return ok && slices.Contains(c.picked, i) || slices.Contains(c.req.Existing, id)
}

// within reports whether node i is below the load bound of its class.
func (c *chooser) within(i int) bool {
	n, sums := &c.p.nodes[i], c.p.sums[c.p.ring.class[i]]
	if sums.weight <= 0 {
		return false
	}
	bound := BoundFactor * (sums.load + c.size*float64(max(0, c.req.Replicas))) / sums.weight
	return float64(n.Load) < bound*float64(n.Weight)
}

// choice builds the result.
func (c *chooser) choice() Choice {
	out := Choice{Short: max(0, c.req.Replicas-len(c.picked)), OverBound: c.overBound, Crowded: c.crowded}
	for _, i := range c.picked {
		out.Replicas = append(out.Replicas, c.p.nodes[i].ID)
	}
	out.OneRack = c.oneRack >= 0 && len(c.req.Existing)+len(c.picked) > 1 && len(c.p.ring.racks) > 1
	return out
}
