package repairer

import (
	"maps"
	"testing"

	"dfs/internal/dfs"
	"dfs/master/internal/fleet"
	"dfs/master/repair"
)

func TestToCopy(t *testing.T) {
	var got toCopy
	count := func(size int64, a repair.Assessment, members ...repair.Health) {
		c := &repair.Chunk{Want: 3, Size: size}
		for i, h := range members {
			c.Members = append(c.Members, repair.Replica{Server: dfs.ServerID(i + 1), Health: h})
		}
		got.count(c, a, fleet.States{1: {Draining: true}})
	}
	count(1, repair.Assessment{Good: 1, Under: true}, repair.Dead, repair.Dead, repair.Good)
	count(10, repair.Assessment{Good: 3}, repair.Draining, repair.Good, repair.Good)
	count(100, repair.Assessment{Good: 2, Under: true}, repair.Draining, repair.Good)
	count(1000, repair.Assessment{Good: 3}, repair.Dead, repair.Draining, repair.Good, repair.Good) // is being rebalanced
	count(10_000, repair.Assessment{Under: true, Missing: true}, repair.Dead)
	if got.repair != 102 || !maps.Equal(got.drain, map[dfs.ServerID]int64{1: 110}) {
		t.Errorf("%+v", got)
	}
}
