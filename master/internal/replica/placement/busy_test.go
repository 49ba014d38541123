package placement

import (
	"maps"
	"slices"
	"testing"
	"time"

	"pgregory.net/rapid"

	"dfs/internal/dfs"
)

// placeBusy places chunks of 64 MiB in a cluster that never becomes idle, and returns their
// servers.
func placeBusy(p *Placer, chunks int) (placed [][]dfs.ServerID) {
	var turns Turns
	for i := range uint64(chunks) {
		got := p.Choose(Request{Chunk: dfs.ChunkID(i), Replicas: 3}).Replicas
		turns.Record(got, time.Time{})
		for _, id := range got {
			n, _ := p.Node(id)
			n.Load, n.Busy = n.Load+1, turns.Busy(id, busyRate, time.Time{})
			n.Fill += float64(dfs.DefaultChunkSize) / float64(n.Weight)
			p.Set(n)
		}
		placed = append(placed, got)
	}
	return placed
}

// TestBusySpreadsWriters: 16 consecutive chunks on 16 servers give each server three replicas, or
// sometimes four.
func TestBusySpreadsWriters(t *testing.T) {
	for _, racks := range []int{1, 4} {
		nodes := cluster(16, racks, equal)
		for i := range nodes {
			nodes[i].Load = 10_000
		}
		uneven := 0
		for window := range slices.Chunk(placeBusy(NewPlacer(nodes, Options{}), 1600), 16) {
			counts := map[dfs.ServerID]int{}
			for _, id := range slices.Concat(window...) {
				if counts[id]++; counts[id] > 4 {
					t.Fatalf("%d racks: server %s has %d of 48 consecutive replicas", racks, id, counts[id])
				}
			}
			if slices.Contains(slices.Collect(maps.Values(counts)), 4) {
				uneven++
			}
		}
		t.Logf("%d racks: %d of 100 groups of chunks are uneven", racks, uneven)
		if uneven > 30 {
			t.Error("too many groups are uneven")
		}
	}
}

// TestBusyKeepsDisksEven: small servers do not fill faster than large ones, although they are as
// often the least busy. The rebalancer tolerates 0.02.
func TestBusyKeepsDisksEven(t *testing.T) {
	nodes := cluster(16, 4, func(i int) int64 { return int64(1+i%3) * 32 * dfs.GiB })
	p := NewPlacer(nodes, Options{})
	placeBusy(p, 4000)
	var used, capacity float64
	for _, n := range p.nodes {
		used, capacity = used+n.Fill*float64(n.Weight), capacity+float64(n.Weight)
	}
	for _, n := range p.nodes {
		if mean := used / capacity; n.Fill < mean-0.02 || n.Fill > mean+0.02 {
			t.Errorf("a server of %d GiB is %.3f full, and the cluster %.3f", n.Weight/dfs.GiB, n.Fill, mean)
		}
	}
}

// TestBusyBreaksNoRule: busy servers cost a chunk no replica and no rack, and no local primary.
func TestBusyBreaksNoRule(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		nodes := genNodes(t, 1, 12)
		req := Request{Chunk: dfs.ChunkID(rapid.Uint64().Draw(t, "chunk")), Replicas: rapid.IntRange(2, 5).Draw(t, "replicas"), Near: nodes[0].ID}
		p := NewPlacer(nodes, Options{})
		idle := p.Choose(req)
		for i := range nodes {
			nodes[i].Busy = rapid.Uint64Range(0, 5).Draw(t, "busy")
		}
		p.Update(nodes)
		busy := p.Choose(req)
		if busy.Short != idle.Short || busy.OneRack != idle.OneRack {
			t.Fatalf("%+v with busy servers, and %+v without", busy, idle)
		}
		for i, id := range busy.Replicas {
			if n, _ := p.Node(id); !n.Open() || slices.Contains(busy.Replicas[:i], id) {
				t.Fatalf("server %+v is among %v", n, busy.Replicas)
			}
		}
		if idle.OverBound == 0 && len(idle.Replicas) > 0 && idle.Replicas[0] == req.Near && busy.Replicas[0] != req.Near {
			t.Fatalf("the primary of %v is not the writer's server %s", busy.Replicas, req.Near)
		}
	})
}

func TestTurns(t *testing.T) {
	now := time.Unix(1_000_000, 0)
	const never, old, recent = 1, 2, 3
	var turns Turns
	turns.Record([]dfs.ServerID{old}, now.Add(-time.Minute))
	turns.Record([]dfs.ServerID{recent}, now.Add(-time.Second))
	if a, b := turns.Busy(never, 0, now), turns.Busy(old, 4*dfs.KiB, now); a != 0 || b != 0 {
		t.Errorf("servers that are hardly written are busy: %d and %d", a, b)
	}
	order := []uint64{0, turns.Busy(never, 4*dfs.MiB, now), turns.Busy(old, 4*dfs.MiB, now), turns.Busy(recent, 0, now)}
	if !slices.IsSorted(order) || len(slices.Compact(slices.Clone(order))) < len(order) {
		t.Errorf("%v does not ascend", order)
	}
}

// TestBusyKeepsPrimariesSpread: if all servers get every chunk, the ring still chooses the primary.
func TestBusyKeepsPrimariesSpread(t *testing.T) {
	p := NewPlacer(cluster(3, 1, equal), Options{})
	for i, got := range placeBusy(p, 50) {
		if want := p.Ring().Ideal(dfs.ChunkID(i), 3); !slices.Equal(got, want) {
			t.Errorf("chunk %d is on %v, want %v", i, got, want)
		}
	}
}
