package repairer

import (
	"testing"

	"dfs/internal/dfs"
	"dfs/master/chunks"
	"dfs/master/internal/replica/cluster"
	"dfs/master/internal/replica/fleet"
)

func TestWanted(t *testing.T) {
	// Each letter is a server: o is open, f is full, d is draining, and x is dead. The first three
	// have the replicas.
	for _, c := range []struct {
		servers            string
		live, pinned, want int
	}{
		{"oooo", 1, 3, 3},
		{"oooo", 10, 3, 10},
		{"oooo", 0, 1, 1},
		{"oooo", 0, 10, 4},
		{"oooooo", 2, 5, 5},
		{"doooo", 0, 10, 4},
		{"ooooxf", 0, 10, 4},
		{"fffo", 0, 10, 4},
		{"oxx", 0, 3, 3},
		{"oxxoooo", 0, 10, 5},
		{"oo", 1, 3, 2},
	} {
		states := fleet.States{}
		for i, kind := range c.servers {
			s := cluster.Server{State: cluster.Live, Draining: kind == 'd', Disks: []cluster.Disk{{}}}
			if kind == 'x' {
				s.State = cluster.Dead
			}
			if kind != 'f' {
				s.Disks[0].Free = dfs.GiB
			}
			states[dfs.ServerID(i+1)] = s
		}
		r := chunks.Record{
			Inode: dfs.InodeID(c.live), Replicas: []dfs.ServerID{1, 2, 3}, Replication: uint32(c.live),
			Pins: []dfs.Index{1}, PinReplication: []uint32{uint32(c.pinned)},
		}
		if got := Wanted(&r, states); got != c.want {
			t.Errorf("%+v: got %d", c, got)
		}
	}
}
