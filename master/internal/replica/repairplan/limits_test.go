package repairplan

import (
	"testing"
	"time"

	"dfs/internal/dfs"
	"dfs/master/internal/replica/placement"
)

// TestSmallCopies checks that copies below CopyUnit count proportionally, so that many run at once,
// and that their whole weight is released afterwards.
func TestSmallCopies(t *testing.T) {
	const unit = 16 * dfs.MiB
	for _, c := range []struct {
		size int64
		want int // concurrent copies from one server to another
	}{{0, 32}, {unit / 16, 32}, {unit / 8, 16}, {unit / 2, 4}, {unit - 1, 2}, {unit, 2}, {64 * unit, 2}} {
		placer := placement.NewPlacer(nil, placement.Options{})
		placer.Update([]placement.Node{{ID: 1, Weight: 1, Rack: "a"}, {ID: 2, Weight: 1, Rack: "a"}})
		p := New(placer, Limits{CopiesPerServer: 2, CopyUnit: unit})
		for id := range dfs.ChunkID(100) {
			p.Observe(Chunk{ID: id + 1, Version: 1, Want: 2, Size: c.size, Members: []Replica{{Server: 1, Health: Good}}})
		}
		now := time.Unix(0, 0)
		out := p.Next(now)
		if len(out) != c.want || p.Running() != c.want {
			t.Errorf("%d bytes: %d copies begun, %d running, want %d", c.size, len(out), p.Running(), c.want)
		}
		for _, cmd := range out {
			p.Done(cmd.Chunk, cmd.Target, false, now)
		}
		if p.used != 0 || len(p.perNode) != 0 {
			t.Errorf("%d bytes: %d parts and %v are left", c.size, p.used, p.perNode)
		}
	}
}

// TestSetLimits changes the rate while copies are due. Bytes copied without a limit must not count
// against a new one.
func TestSetLimits(t *testing.T) {
	placer := placement.NewPlacer(nil, placement.Options{})
	placer.Update([]placement.Node{{ID: 1, Weight: 1, Rack: "a"}, {ID: 2, Weight: 1, Rack: "a"}})
	now := time.Unix(0, 0)
	p := New(placer, Limits{BytesPerSecond: dfs.MiB})
	last := dfs.ChunkID(0)
	begun := func() int {
		for range 100 {
			last++
			p.Observe(Chunk{ID: last, Version: 1, Want: 2, Size: dfs.MiB, Members: []Replica{{Server: 1, Health: Good}}})
		}
		all := 0
		for {
			out := p.Next(now)
			for _, c := range out {
				p.Done(c.Chunk, c.Target, false, now)
			}
			if all += len(out); len(out) == 0 {
				return all
			}
		}
	}
	if n := begun(); n != burst {
		t.Errorf("%d copies of 1 MiB begin at 1 MiB/s, want %d", n, burst)
	}
	p.SetLimits(Limits{})
	if n := begun(); n < 100 {
		t.Errorf("%d copies begin without a limit", n)
	}
	now = now.Add(time.Second)
	p.SetLimits(Limits{BytesPerSecond: 2 * dfs.MiB})
	if n := begun(); n != 2*burst {
		t.Errorf("%d copies of 1 MiB begin at 2 MiB/s, want %d", n, 2*burst)
	}
}

// TestLargeCopies checks that a copy's timeout grows with its size, to allow for slow links, and
// that the copy is retried after the timeout.
func TestLargeCopies(t *testing.T) {
	for size, want := range map[int64]time.Duration{0: time.Minute, dfs.DefaultChunkSize - 1: time.Minute, 4 * dfs.DefaultChunkSize: 5 * time.Minute} {
		placer := placement.NewPlacer(nil, placement.Options{})
		placer.Update([]placement.Node{{ID: 1, Weight: 1, Rack: "a"}, {ID: 2, Weight: 1, Rack: "a"}})
		begun := time.Unix(0, 0)
		p := New(placer, Limits{CopyTimeout: time.Minute})
		p.Observe(Chunk{ID: 1, Version: 1, Want: 2, Size: size, Members: []Replica{{Server: 1, Health: Good}}})
		p.Next(begun)
		p.Next(begun.Add(want - 1))
		before := p.Running()
		p.Next(begun.Add(want))
		if before != 1 || p.Running() != 0 {
			t.Errorf("%d bytes: %d copies run just before %v, %d after", size, before, want, p.Running())
		}
	}
}

// TestResize corrects the size of a copy, whose log turns out to be much longer than its chunk.
func TestResize(t *testing.T) {
	const size = 4 * dfs.DefaultChunkSize
	placer := placement.NewPlacer(nil, placement.Options{})
	placer.Update([]placement.Node{{ID: 1, Weight: 1, Rack: "a"}, {ID: 2, Weight: 1, Rack: "a", FreeBytes: size}})
	now := time.Unix(0, 0)
	p := New(placer, Limits{CopyTimeout: time.Minute, BytesPerSecond: dfs.MiB})
	plan := func() {
		t.Helper()
		p.Observe(Chunk{ID: 1, Version: 1, Want: 2, Size: dfs.MiB, Members: []Replica{{Server: 1, Health: Good}}})
		if got := p.Next(now); len(got) != 1 {
			t.Fatalf("the commands are %v", got)
		}
	}
	plan()
	if p.Resize(1, size+1, now) {
		t.Error("a copy fits although it exceeds the target's free space")
	}
	p.Withdraw(1)
	plan() // at once: the withdrawn copy has caused no backoff, and used up no bandwidth
	if !p.Resize(1, size, now) {
		t.Error("a copy of the target's free space does not fit")
	}
	p.Next(now.Add(5*time.Minute - 1))
	before := p.Running()
	if p.Next(now.Add(5 * time.Minute)); before != 1 || p.Running() != 0 {
		t.Errorf("%d copies run just before the corrected timeout, %d after it", before, p.Running())
	}
}
