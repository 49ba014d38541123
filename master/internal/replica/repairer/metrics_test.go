package repairer

import (
	"maps"
	"testing"

	"dfs/internal/dfs"
	"dfs/master/internal/replica/fleet"
	"dfs/master/internal/replica/repairplan"
)

func TestToCopy(t *testing.T) {
	var got toCopy
	count := func(size int64, a repairplan.Assessment, members ...repairplan.Health) {
		c := &repairplan.Chunk{Want: 3, Size: size}
		for i, h := range members {
			c.Members = append(c.Members, repairplan.Replica{Server: dfs.ServerID(i + 1), Health: h})
		}
		got.count(c, a, fleet.States{1: {Draining: true}})
	}
	count(1, repairplan.Assessment{Good: 1, Under: true}, repairplan.Dead, repairplan.Dead, repairplan.Good)
	count(10, repairplan.Assessment{Good: 3}, repairplan.Draining, repairplan.Good, repairplan.Good)
	count(100, repairplan.Assessment{Good: 2, Under: true}, repairplan.Draining, repairplan.Good)
	count(1000, repairplan.Assessment{Good: 3}, repairplan.Dead, repairplan.Draining, repairplan.Good, repairplan.Good) // is being rebalanced
	count(10_000, repairplan.Assessment{Under: true, Missing: true}, repairplan.Dead)
	if got.repair != 102 || !maps.Equal(got.drain, map[dfs.ServerID]int64{1: 110}) {
		t.Errorf("%+v", got)
	}
}
