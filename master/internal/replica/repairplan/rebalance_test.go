package repairplan

import (
	"fmt"
	"testing"

	"pgregory.net/rapid"

	"dfs/internal/dfs"
	"dfs/master/internal/replica/placement"
)

// TestRebalance checks for random clusters that the moves terminate, make no server fuller than the
// fullest was, keep rack diversity, and leave nothing for a second run.
func TestRebalance(t *testing.T) {
	evened := 0
	rapid.Check(t, func(t *rapid.T) {
		const size = 10
		var spaces []Space
		racks := rapid.IntRange(1, 3).Draw(t, "racks")
		for i := range rapid.IntRange(3, 8).Draw(t, "servers") {
			spaces = append(spaces, Space{
				Server: dfs.ServerID(i + 1), Rack: fmt.Sprint(i % racks),
				Free: rapid.Int64Range(1, 5).Draw(t, "free") * 1000, Open: rapid.IntRange(0, 9).Draw(t, "closed") > 0,
			})
		}
		var chunks []Chunk
		for i := range rapid.IntRange(0, 200).Draw(t, "chunks") {
			c := Chunk{ID: dfs.ChunkID(i + 1), Want: rapid.IntRange(1, 3).Draw(t, "want"), Size: size}
			first := rapid.IntRange(0, 1).Draw(t, "first")
			for j := range c.Want {
				at := (first + j) % len(spaces)
				c.Members = append(c.Members, Replica{spaces[at].Server, Good})
				spaces[at].Used, spaces[at].Free = spaces[at].Used+size, spaces[at].Free-size
			}
			chunks = append(chunks, c)
		}
		fullest, _ := NewSketch(spaces).Fill()
		run := func() (moves int) {
			s := NewSketch(spaces)
			for i := range chunks {
				c := &chunks[i]
				before := s.racks(c.servers(Good))
				m, ok := s.Rebalance(c)
				if !ok {
					continue
				}
				moves++
				for j := range c.Members {
					if c.Members[j].Server == m.To {
						t.Fatalf("%+v: the chunk is there already: %+v", m, c)
					}
				}
				for j := range c.Members {
					if c.Members[j].Server == m.From {
						c.Members[j].Server = m.To
					}
				}
				if after := s.racks(c.servers(Good)); after < min(2, before) {
					t.Fatalf("%+v leaves %d racks of %d", m, after, before)
				}
			}
			if now, _ := s.Fill(); now > fullest {
				t.Fatalf("the fullest was %d %% full, and is %d %%", fullest, now)
			}
			spaces = s.spaces
			return moves
		}
		rounds := 0
		for run() > 0 {
			if rounds++; rounds > 20 {
				t.Fatal("it never ends")
			}
		}
		evened += rounds
	})
	if evened == 0 {
		t.Error("nothing was ever moved")
	}
}

// racks returns the number of racks that the servers span.
func (s *Sketch) racks(ids []dfs.ServerID) int { return 1 + placement.Survives(s.sites(ids), 1).Racks }
