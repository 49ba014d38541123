package group

import (
	"testing"

	"dfs/internal/dfs"
	"dfs/master/fsm"
	dfsv1 "dfs/proto/dfs/v1"
)

// TestLevelThatAllKnow: an older master keeps the level down, also while it is off, but never
// below the floor.
func TestLevelThatAllKnow(t *testing.T) {
	at := func(level uint32) *dfsv1.MasterRecord { return &dfsv1.MasterRecord{Level: level} }
	for _, c := range []struct {
		all  map[uint64]*dfsv1.MasterRecord
		want uint32
	}{
		{nil, fsm.Level},
		{map[uint64]*dfsv1.MasterRecord{1: at(1)}, fsm.Level}, // its own, from before the upgrade
		{map[uint64]*dfsv1.MasterRecord{1: at(fsm.Level), 2: at(fsm.Level - 1), 3: at(fsm.Level)}, fsm.Level - 1},
		{map[uint64]*dfsv1.MasterRecord{1: at(fsm.Level), 2: at(fsm.Level + 1), 3: at(fsm.Level)}, fsm.Level},
		{map[uint64]*dfsv1.MasterRecord{1: at(25), 2: at(25), 3: at(25)}, dfs.LevelFloor}, // all were stopped and upgraded
	} {
		if got := commonLevel(c.all, 1); got != c.want {
			t.Errorf("%v: level %d, want %d", c.all, got, c.want)
		}
	}
}
