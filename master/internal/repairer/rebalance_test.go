package repairer

import (
	"testing"
	"time"

	"dfs/internal/dfs"
	"dfs/master/placement"
	"dfs/master/repair"
)

// A replica that was just moved off a server must not be reused there, even if that server has
// become the emptiest since the move was planned. It would be moved off again in an endless loop.
func TestMovedReplicaIsNotReused(t *testing.T) {
	for from, want := range map[dfs.ServerID]repair.Kind{4: repair.Delete, 5: repair.Copy} {
		placer := placement.NewPlacer(nil, placement.Options{})
		placer.Update([]placement.Node{{ID: 1, Weight: 1, Fill: 0.9}, {ID: 2, Weight: 1, Fill: 0.9}, {ID: 3, Weight: 1, Fill: 0.9}, {ID: 4, Weight: 1}})
		c := repair.Chunk{
			ID: 7, Version: 2, Want: 3, Members: []repair.Replica{{Server: 1}, {Server: 2}, {Server: 3}},
			Strays: []repair.Stray{{Server: 4, Version: 1}},
		}
		b := balance{moving: map[dfs.ChunkID]repair.Move{7: {Chunk: 7, From: from, To: 3}}}
		b.apply(&c)
		planner := repair.New(placer, repair.Limits{})
		planner.Observe(c)
		if got := planner.Next(time.Unix(0, 0)); len(got) != 1 || got[0].Kind != want || got[0].Target != 4 {
			t.Errorf("after a move from server %d: %v", from, got)
		}
	}
}
