package placement

import (
	"cmp"
	"iter"
	"math"
	"math/bits"
	"slices"

	"dfs/internal/dfs"
)

// Node is one chunkserver as placement sees it.
type Node struct {
	ID dfs.ServerID
	// Weight is the capacity, in bytes or any unit that all nodes share. A server whose weight is
	// not positive gets no replicas.
	Weight int64
	// Machine and Rack are the failure domains (see Site).
	Machine, Rack string
	// Class is the name by which requests select the server. The empty string is a class like any
	// other.
	Class string
	// Load is how much the server holds, in any unit that all nodes and Request.Size share, such as
	// replicas.
	Load int64
	// Full and Draining servers get no new replicas, but keep their place on the ring.
	Full, Draining bool
	// FreeBytes is the size of the largest replica that the server can take. 0 means unknown, and
	// then any replica fits.
	FreeBytes int64
	// Fill is the used fraction of the server's space for data, from 0 to 1.
	Fill float64
	// SpaceBytes is that space, or 0 if it is unknown.
	SpaceBytes int64
	// Budgets is the number of its disks with a budget of background work. Only repair uses it.
	Budgets int
	// Unreachable lists the servers that this one is partitioned from. It must not share a chunk
	// with them.
	Unreachable []dfs.ServerID
	// Slow servers get a replica only if no other server can take it.
	Slow bool
	// Late servers have missed heartbeats. They get a replica only with Request.AllowLate.
	Late bool
	// Busy is 0 for a server that is not busy with writes. Among the others, it is higher for one
	// that got a new chunk later (Turns).
	Busy uint64
}

// Options adjusts a ring. The zero value is the default.
type Options struct {
	// Unit is the weight that gets pointsPerUnit virtual nodes. The default is the largest power of
	// two that does not exceed the median of the positive weights.
	Unit int64
}

const (
	// pointsPerUnit is the number of virtual nodes per unit of weight. The share of the ring that a
	// server gets has a relative standard deviation of about 1/sqrt(points): 4 % here, and less for
	// its share of replicas, because a chunk has several.
	pointsPerUnit = 512
	// maxPoints bounds the virtual nodes of one server.
	maxPoints = 64 * pointsPerUnit
)

// Ring is an immutable consistent-hash ring. It is safe for concurrent use.
type Ring struct {
	nodes   []Node   // ascending by ID; only ID, Weight, Machine, Rack and Class are used
	counts  []int    // counts[i] is the number of virtual nodes of nodes[i]
	rack    []int    // rack[i] is the index in racks of nodes[i]'s rack
	racks   []string // ascending
	class   []int    // the same two for classes
	classes []string
	hashes  []uint64 // positions of the virtual nodes, ascending
	owner   []int32  // owner[i] is the index in nodes of the server at hashes[i]
	unit    int64

	machine    []int // like rack and racks
	machines   []string
	perMachine []replicaLimits // for a class without servers, and then for each of classes

	byID   map[dfs.ServerID]int // index in nodes
	points [][]uint64           // points[i] has the positions of nodes[i]'s virtual nodes, ascending
	// sectors divides the ring evenly. sectors[k] is the index in hashes of the first position that
	// is in sector k or beyond it.
	sectors []int32
}

// point is a virtual node: a position on the ring and the server that owns it.
type point struct {
	hash  uint64
	owner int32 // index into nodes
}

// comparePoints orders points by position, then by server id.
func comparePoints(a, b point) int {
	return cmp.Or(cmp.Compare(a.hash, b.hash), cmp.Compare(a.owner, b.owner))
}

// NewRing builds a ring. Nodes may come in any order; if an ID repeats, its first node counts. The
// time taken is proportional to the number of virtual nodes, about 512 to 1023 for a typical
// server.
func NewRing(nodes []Node, opts Options) *Ring { return (&Ring{}).with(sortedNodes(nodes), opts) }

// With returns the ring that NewRing would build for nodes, reusing the virtual nodes of r.
func (r *Ring) With(nodes []Node, opts Options) *Ring { return r.with(sortedNodes(nodes), opts) }

// with returns the ring that NewRing would build for nodes, which must be sorted by ID. It computes
// and sorts only the virtual nodes that r lacks.
func (r *Ring) with(nodes []Node, opts Options) *Ring {
	n := &Ring{nodes: nodes, byID: make(map[dfs.ServerID]int, len(nodes)), points: make([][]uint64, len(nodes))}
	n.counts, n.unit = pointCounts(nodes, opts)
	n.racks, n.rack = nameTable(nodes, func(n *Node) string { return n.Rack })
	n.classes, n.class = nameTable(nodes, func(n *Node) string { return n.Class })
	n.machines, n.machine = nameTable(nodes, func(n *Node) string { return n.Machine })
	n.limitReplicas()
	total := 0
	kept := make([]int32, len(r.nodes)) // index in n of each node of r; -1 if it is gone or its number of points changed
	for i := range kept {
		kept[i] = -1
	}
	var fresh []point
	for i, node := range nodes {
		total += n.counts[i]
		n.byID[node.ID] = i
		if j, ok := r.index(node.ID); ok && r.counts[j] == n.counts[i] {
			kept[j], n.points[i] = int32(i), r.points[j]
			continue
		}
		n.points[i] = make([]uint64, n.counts[i])
		for k := range n.points[i] {
			n.points[i][k] = pointHash(node.ID, k)
			fresh = append(fresh, point{n.points[i][k], int32(i)})
		}
		slices.Sort(n.points[i])
	}
	slices.SortFunc(fresh, comparePoints)
	n.hashes, n.owner = make([]uint64, 0, total), make([]int32, 0, total)
	add := func(p point) { n.hashes, n.owner = append(n.hashes, p.hash), append(n.owner, p.owner) }
	for i, hash := range r.hashes {
		old := point{hash, kept[r.owner[i]]}
		if old.owner < 0 {
			continue
		}
		for len(fresh) > 0 && comparePoints(fresh[0], old) < 0 {
			add(fresh[0])
			fresh = fresh[1:]
		}
		add(old)
	}
	for _, p := range fresh {
		add(p)
	}
	n.divide()
	return n
}

// divide fills in r.sectors, with about four virtual nodes in each sector.
func (r *Ring) divide() {
	r.sectors = make([]int32, len(r.hashes)/4+1)
	at := 0
	for k := range r.sectors {
		for at < len(r.hashes) && r.sector(r.hashes[at]) < k {
			at++
		}
		r.sectors[k] = int32(at)
	}
}

// sector returns the sector that contains a position.
func (r *Ring) sector(hash uint64) int {
	k, _ := bits.Mul64(hash, uint64(len(r.sectors)))
	return int(k)
}

// sortedNodes returns the nodes ascending by ID, each once.
func sortedNodes(nodes []Node) []Node {
	sorted := slices.Clone(nodes)
	slices.SortStableFunc(sorted, func(a, b Node) int { return cmp.Compare(a.ID, b.ID) })
	return slices.CompactFunc(sorted, func(a, b Node) bool { return a.ID == b.ID })
}

// pointCounts returns how many virtual nodes each node has, and the unit.
func pointCounts(nodes []Node, opts Options) ([]int, int64) {
	unit := opts.Unit
	if unit <= 0 {
		var weights []int64
		for _, n := range nodes {
			if n.Weight > 0 {
				weights = append(weights, n.Weight)
			}
		}
		unit = 1
		if len(weights) > 0 {
			slices.Sort(weights)
			unit = 1 << (bits.Len64(uint64(weights[(len(weights)-1)/2])) - 1)
		}
	}
	counts := make([]int, len(nodes))
	for i, n := range nodes {
		counts[i] = pointCount(n.Weight, unit)
	}
	return counts, unit
}

// pointCount returns the number of virtual nodes for a weight.
func pointCount(weight, unit int64) int {
	if weight <= 0 {
		return 0
	}
	return int(min(maxPoints, max(1, float64(weight)*pointsPerUnit/float64(unit))))
}

// nameTable returns the distinct machines, racks or classes, ascending, and the index of each
// node's.
func nameTable(nodes []Node, name func(*Node) string) (names []string, of []int) {
	for i := range nodes {
		names = append(names, name(&nodes[i]))
	}
	slices.Sort(names)
	names = slices.Compact(names)
	of = make([]int, len(nodes))
	for i := range nodes {
		of[i], _ = slices.BinarySearch(names, name(&nodes[i]))
	}
	return names, of
}

// Len returns the number of servers.
func (r *Ring) Len() int { return len(r.nodes) }

// Points returns the number of virtual nodes of all servers together.
func (r *Ring) Points() int { return len(r.hashes) }

// Racks returns the number of distinct racks.
func (r *Ring) Racks() int { return len(r.racks) }

// Rack returns the rack of a server, and whether the ring knows it.
func (r *Ring) Rack(id dfs.ServerID) (string, bool) {
	i, ok := r.index(id)
	if !ok {
		return "", false
	}
	return r.nodes[i].Rack, true
}

// Classes returns the number of distinct classes.
func (r *Ring) Classes() int { return len(r.classes) }

// ClassNames returns the distinct classes, ascending.
func (r *Ring) ClassNames() []string { return slices.Clone(r.classes) }

// HasClass reports whether any server is of a class.
func (r *Ring) HasClass(class string) bool { return r.classIndex(class) != anyClass }

// classIndex returns the index of a class in r.classes, or anyClass if no server is of it.
func (r *Ring) classIndex(class string) int { return slices.Index(r.classes, class) }

// Class returns the class of a server, or "" if the ring does not know it.
func (r *Ring) Class(id dfs.ServerID) string {
	if i, ok := r.index(id); ok {
		return r.nodes[i].Class
	}
	return ""
}

// Outside reports whether data of a class is out of place on a server. Data of the default class
// may lie anywhere while that class has no server, which is normal once all servers have a class.
func (r *Ring) Outside(class string, id dfs.ServerID) bool {
	if class == "" && (len(r.classes) < 2 || r.classes[0] != "") {
		return false
	}
	i, ok := r.index(id)
	return ok && r.nodes[i].Class != class
}

// Reclassifies reports whether data may be out of place in r that was not in the ring before.
func (r *Ring) Reclassifies(before *Ring) bool {
	return before.Len() > 0 && r.HasClass("") && !before.HasClass("") || slices.ContainsFunc(r.nodes, func(n Node) bool {
		i, known := before.index(n.ID)
		return known && before.nodes[i].Class != n.Class
	})
}

// Walk yields every server of positive weight once, in the order in which the ring prefers them for
// the chunk. Loads, flags, racks and classes play no part.
func (r *Ring) Walk(chunk dfs.ChunkID) iter.Seq[dfs.ServerID] {
	return func(yield func(dfs.ServerID) bool) {
		seen := make([]bool, len(r.nodes))
		left := 0
		for _, n := range r.counts {
			if n > 0 {
				left++
			}
		}
		start := r.start(chunkHash(chunk))
		for i := 0; i < len(r.owner) && left > 0; i++ {
			n := r.owner[(start+i)%len(r.owner)]
			if seen[n] {
				continue
			}
			seen[n] = true
			left--
			if !yield(r.nodes[n].ID) {
				return
			}
		}
	}
}

// first returns the index of the first node at or after hash that accept takes, or -1 if there is
// none among the next limit virtual nodes. accept may be called repeatedly for a node.
func (r *Ring) first(hash uint64, limit int, accept func(i int) bool) int {
	at := r.start(hash)
	for range min(limit, len(r.owner)) {
		if n := int(r.owner[at]); accept(n) {
			return n
		}
		if at++; at == len(r.owner) {
			at = 0
		}
	}
	return -1
}

// nearest returns the one of the given nodes that comes first at or after hash, or -1 if none of
// them has a virtual node.
func (r *Ring) nearest(hash uint64, nodes []int) int {
	best, least := -1, uint64(0)
	for _, i := range nodes {
		if len(r.points[i]) == 0 {
			continue
		}
		distance := r.distance(hash, i)
		if best < 0 || distance < least || distance == least && i < best {
			best, least = i, distance
		}
	}
	return best
}

// distance returns how far the next virtual node of node i is from hash, or the most if it has
// none.
func (r *Ring) distance(hash uint64, i int) uint64 {
	points := r.points[i]
	if len(points) == 0 {
		return math.MaxUint64
	}
	at, _ := slices.BinarySearch(points, hash)
	return points[at%len(points)] - hash // wraps around, as the ring does
}

// start returns the position of the first virtual node at or after hash, wrapping around to 0.
func (r *Ring) start(hash uint64) int {
	for at := int(r.sectors[r.sector(hash)]); at < len(r.hashes); at++ {
		if r.hashes[at] >= hash {
			return at
		}
	}
	return 0
}

// index returns the index of a server in nodes.
func (r *Ring) index(id dfs.ServerID) (int, bool) {
	i, ok := r.byID[id]
	return i, ok
}

// The hash functions must be the same in every process. Changing them changes the ideal location of
// nearly every replica.

// mix is the finaliser of SplitMix64 (Steele, Lea and Flood 2014): a bijection in which every input
// bit affects every output bit.
func mix(x uint64) uint64 {
	x += 0x9e3779b97f4a7c15
	x = (x ^ x>>30) * 0xbf58476d1ce4e5b9
	x = (x ^ x>>27) * 0x94d049bb133111eb
	return x ^ x>>31
}

// pointHash places virtual node j of a server on the ring.
func pointHash(id dfs.ServerID, j int) uint64 {
	return mix(mix(uint64(id)) ^ mix(uint64(j)+0x5851f42d4c957f2d))
}

// chunkHash places a chunk on the ring.
func chunkHash(id dfs.ChunkID) uint64 { return mix(mix(uint64(id)) ^ 0xd1342543de82ef95) }
