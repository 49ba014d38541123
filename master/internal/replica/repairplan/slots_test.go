package repairplan

import (
	"testing"
	"time"

	"dfs/internal/dfs"
	"dfs/master/internal/replica/placement"
)

// diskPlanner has three servers with a number of budgets each. The last is of the class hdd.
func diskPlanner(budgets int, l Limits) *Planner {
	var nodes []placement.Node
	for i, class := range []string{"", "", "hdd"} {
		nodes = append(nodes, placement.Node{ID: dfs.ServerID(i + 1), Weight: 1, Class: class, Budgets: budgets})
	}
	l.CopyUnit = 16 * dfs.MiB
	return New(placement.NewPlacer(nodes, placement.Options{}), l)
}

func TestCopiesGrowWithTheDisks(t *testing.T) {
	chunk := func(want int, size int64, members ...dfs.ServerID) Chunk {
		return Chunk{Want: want, Size: size, Class: "hdd", Members: goodMembers(members...)}
	}
	repair, move, auto := chunk(3, dfs.DefaultChunkSize, 1, 2), chunk(1, dfs.DefaultChunkSize, 1), Limits{PerDisk: true}
	for name, tc := range map[string]struct {
		budgets int
		limits  Limits
		chunk   Chunk
		copies  int
		share   dfs.Share
	}{
		"one disk":               {1, auto, repair, 2, dfs.ShareRepair},
		"twelve disks":           {12, auto, repair, 12, dfs.ShareRepair},
		"small chunks":           {12, auto, chunk(3, 1, 1, 2), maxSmallCopies, dfs.ShareRepair},
		"the last replica":       {12, auto, chunk(3, dfs.DefaultChunkSize, 1), 12, dfs.ShareUrgent},
		"a lower setting":        {12, Limits{CopiesPerServer: 3}, repair, 3, dfs.ShareRepair},
		"a higher setting":       {1, Limits{CopiesPerServer: 3}, repair, 3, dfs.ShareAll},
		"moves":                  {12, auto, move, 12, dfs.ShareMove},
		"moves on an array":      {1, Limits{CopiesPerServer: 24}, move, 2, dfs.ShareMove},
		"moves on release 0.5.0": {0, auto, move, 1, dfs.ShareMove},
	} {
		p := diskPlanner(tc.budgets, tc.limits)
		for tc.chunk.ID = 1; tc.chunk.ID < 100; tc.chunk.ID++ {
			p.Observe(tc.chunk)
		}
		if got := p.Next(time.Unix(1, 0)); len(got) != tc.copies || got[0].Share != tc.share {
			t.Errorf("%s: got %d copies with the share %d, want %d with %d", name, len(got), got[0].Share, tc.copies, tc.share)
		}
	}
}

// convertAll begins as many conversions as may run, up to 100.
func convertAll(p *Planner, c Conversion) (n int) {
	for now := time.Unix(1, 0); n < 100 && p.MayConvert(c, now); n++ {
		p.BeginConversion(c, now)
	}
	return n
}

func TestConversionsTakeTheSlotsThatRemain(t *testing.T) {
	encode, auto := Conversion{Servers: []dfs.ServerID{3}, Bytes: dfs.DefaultChunkSize}, Limits{PerDisk: true}
	expect := func(what string, got, want int) {
		if t.Helper(); got != want {
			t.Errorf("%s: got %d, want %d", what, got, want)
		}
	}
	expect("on release 0.5.0", convertAll(diskPlanner(0, auto), encode), 1)
	expect("decodes", convertAll(diskPlanner(12, auto), Conversion{encode.Servers, encode.Bytes, true}), 1)
	expect("with repair_rate", convertAll(diskPlanner(12, Limits{PerDisk: true, BytesPerSecond: encode.Bytes}), encode), burst)

	p := diskPlanner(12, auto)
	expect("encodes", convertAll(p, encode), 12)
	p.Observe(Chunk{ID: 1, Want: 3, Size: dfs.DefaultChunkSize, Members: goodMembers(1, 2)})
	expect("repairs beside them", len(p.Next(time.Unix(1, 0))), 1)
	p.EndConversion(encode)
	p.EndConversion(encode)
	expect("encodes beside that repair", convertAll(p, encode), 1)
}
