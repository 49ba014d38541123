package placement

import (
	"cmp"
	"slices"

	"dfs/internal/dfs"
)

// A node's kind, from 0 to 3, says whether it is slow and whether it is late.
const (
	kinds    = 4
	allKinds = 1<<kinds - 1
)

func kindOf(slow, late bool) (kind int) {
	if slow {
		kind |= 1
	}
	if late {
		kind |= 2
	}
	return kind
}

// search describes a set of open nodes.
type search struct {
	racks  []int // indexes in Ring.racks
	inside bool  // the nodes are in one of racks; otherwise they are in none
	kinds  uint8 // a bit for each kind
	bytes  int64 // the free space that a node must have
	class  int   // an index in Ring.classes, or anyClass
}

const anyClass = -1

// describes reports whether a node has the rack, the class and the kind that s asks for.
func (s *search) describes(n *Node, rack, class int) bool {
	return (s.class == anyClass || s.class == class) && s.kinds&(1<<kindOf(n.Slow, n.Late)) != 0 && slices.Contains(s.racks, rack) == s.inside
}

// openIndex finds open nodes by class, rack, kind and free space, in O(log n) for each node found.
// It is a segment tree whose leaves are the nodes in order of class and rack.
type openIndex struct {
	tree []subtree // the root is tree[1], the children of t are 2t and 2t+1, and the second half are the leaves
	leaf []int     // index in tree of each node
	node []int     // node of each leaf
}

// subtree summarizes the nodes below one element of the tree.
type subtree struct {
	// free is the most free space of an open node of each kind, or 0 if there is none. It is capped
	// at the largest chunk size, so that it seldom changes.
	free  [kinds]int32
	rack  int32 // the rack of all these nodes, or -1 if they span racks
	class int32 // the same for classes
}

// newOpenIndex returns an index of the ring's nodes, in which none is open.
func newOpenIndex(r *Ring) openIndex {
	n := len(r.nodes)
	x := openIndex{tree: make([]subtree, 2*n), leaf: make([]int, n), node: make([]int, n)}
	for i := range x.node {
		x.node[i] = i
	}
	slices.SortStableFunc(x.node, func(a, b int) int { return cmp.Or(r.class[a]-r.class[b], r.rack[a]-r.rack[b]) })
	for k, i := range x.node {
		x.leaf[i], x.tree[n+k].rack, x.tree[n+k].class = n+k, int32(r.rack[i]), int32(r.class[i])
	}
	for t := n - 1; t > 0; t-- {
		if x.tree[t].rack = x.tree[2*t].rack; x.tree[t].rack != x.tree[2*t+1].rack {
			x.tree[t].rack = -1
		}
		if x.tree[t].class = x.tree[2*t].class; x.tree[t].class != x.tree[2*t+1].class {
			x.tree[t].class = -1
		}
	}
	return x
}

// set records the state of node i.
func (x *openIndex) set(i int, n *Node) {
	var free [kinds]int32
	if n.Open() {
		free[kindOf(n.Slow, n.Late)] = capped(n.FreeBytes)
		if n.FreeBytes == 0 { // unknown
			free[kindOf(n.Slow, n.Late)] = dfs.MaxChunkSize
		}
	}
	for t := x.leaf[i]; t > 0 && x.tree[t].free != free; t /= 2 {
		x.tree[t].free = free
		for k, sibling := range x.tree[t^1].free {
			free[k] = max(free[k], sibling)
		}
	}
}

func capped(bytes int64) int32 { return int32(min(max(1, bytes), dfs.MaxChunkSize)) }

// any calls accept for the nodes that s describes until it returns true, and reports whether it
// did. If s asks for more than the largest chunk size, accept must check the free space itself.
func (x *openIndex) any(s search, accept func(i int) bool) bool {
	return len(x.node) > 0 && x.anyBelow(1, &s, accept)
}

func (x *openIndex) anyBelow(t int, s *search, accept func(i int) bool) bool {
	sub, most := &x.tree[t], int32(0)
	for k, free := range sub.free {
		if s.kinds&(1<<k) != 0 {
			most = max(most, free)
		}
	}
	switch {
	case most < capped(s.bytes), sub.rack >= 0 && slices.Contains(s.racks, int(sub.rack)) != s.inside,
		sub.class >= 0 && s.class != anyClass && int(sub.class) != s.class:
		return false
	case t >= len(x.node):
		return accept(x.node[t-len(x.node)])
	}
	return x.anyBelow(2*t, s, accept) || x.anyBelow(2*t+1, s, accept)
}
