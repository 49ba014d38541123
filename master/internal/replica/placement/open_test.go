package placement

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"testing"

	"dfs/internal/dfs"
	"dfs/internal/suite"
)

// Whether many nodes are acceptable or few, the chooser must find the one that a plain walk along
// the ring finds, and the index must list exactly the nodes that a loop finds.
func TestSearchEqualsWalk(t *testing.T) {
	for seed := range suite.SeedRange(t, 12) {
		rnd := rand.New(rand.NewPCG(seed, 0))
		nodes := cluster(1+rnd.IntN(150), 1+rnd.IntN(6), func(i int) int64 { return int64(1+i%3) << 40 })
		p := NewPlacer(nodes, Options{})
		for round := range 20 {
			open := []float64{0.01, 0.05, 0.3, 1}[round%4]
			for _, n := range nodes {
				n.Full, n.Slow, n.Late = rnd.Float64() >= open, rnd.IntN(4) == 0, rnd.IntN(4) == 0
				n.FreeBytes = rnd.Int64N(4) * dfs.MaxChunkSize / 2
				if !p.Set(n) {
					t.Fatalf("seed %d: a change of flags needs a new ring", seed)
				}
			}
			for range 10 {
				req := Request{Replicas: 1, NeedBytes: rnd.Int64N(4) * dfs.MaxChunkSize / 2, AllowLate: rnd.IntN(2) == 0}
				c := chooser{p: p, req: req, hash: rnd.Uint64(), size: 1}
				s := c.search(anyClass, []int{rnd.IntN(p.ring.Racks())}, rnd.IntN(2) == 0, rnd.IntN(2) == 0)
				accept := func(i int) bool { return s.describes(&p.nodes[i], p.ring.rack[i], p.ring.class[i]) && c.allowed(i) }
				var listed, looped []int
				p.open.any(s, func(i int) bool {
					if p.nodes[i].Fits(req.NeedBytes) {
						listed = append(listed, i)
					}
					return false
				})
				for i := range p.nodes {
					if accept(i) {
						looped = append(looped, i)
					}
				}
				if slices.Sort(listed); !slices.Equal(listed, looped) {
					t.Fatalf("seed %d, %+v: the index lists %v, want %v", seed, s, listed, looped)
				}
				want := -1
				for at, _ := slices.BinarySearch(p.ring.hashes, c.hash); want < 0 && len(looped) > 0; at++ {
					if i := int(p.ring.owner[at%p.ring.Points()]); accept(i) {
						want = i
					}
				}
				if got := c.first(s); got != want {
					t.Fatalf("seed %d, %+v: found node %d, want %d", seed, s, got, want)
				}
			}
		}
	}
}

// A search that fails must not visit the nodes that it rules out.
func TestIndexSkipsWhatCannotMatch(t *testing.T) {
	for name, c := range map[string]struct {
		racks  int
		change func(*Node)
		search search
	}{
		"one rack":     {1, func(*Node) {}, search{racks: []int{0}, kinds: allKinds}},
		"full":         {5, func(n *Node) { n.Full = true }, search{kinds: allKinds}},
		"little space": {5, func(n *Node) { n.FreeBytes = dfs.MiB }, search{kinds: allKinds, bytes: 2 * dfs.MiB}},
		"slow":         {5, func(n *Node) { n.Slow = true }, search{kinds: 1 << kindOf(false, false)}},
	} {
		nodes := cluster(1000, c.racks, equal)
		for i := range nodes {
			c.change(&nodes[i])
		}
		NewPlacer(nodes, Options{Unit: 1 << 50}).open.any(c.search, func(i int) bool {
			t.Errorf("%s: the search visited node %d", name, i)
			return true
		})
	}
}

func TestSetReportsOutdatedRing(t *testing.T) {
	nodes := cluster(3, 2, equal)
	for i, c := range []struct {
		change  func(*Node)
		matches bool
	}{
		{func(n *Node) { n.Load, n.Draining = 7, true }, true},
		{func(n *Node) { n.Weight += 4096 }, true},
		{func(n *Node) { n.Weight *= 2 }, false},
		{func(n *Node) { n.Rack = "elsewhere" }, false},
		{func(n *Node) { n.ID = 12345 }, false},
	} {
		t.Run(fmt.Sprint(i), func(t *testing.T) {
			n := nodes[0]
			c.change(&n)
			if got := NewPlacer(nodes, Options{}).Set(n); got != c.matches {
				t.Errorf("Set(%+v) = %v", n, got)
			}
		})
	}
}
