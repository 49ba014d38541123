package fsm

import (
	"testing"

	"dfs/internal/namespace"
	dfsv1 "dfs/proto/dfs/v1"
)

func TestOnlySeed(t *testing.T) {
	seed := []byte("data")
	for _, c := range []struct {
		name     string
		tailOpen bool
		chunk    *dfsv1.ChunkConfig
		want     bool
	}{
		{"unwritten", false, &dfsv1.ChunkConfig{Seed: seed}, true},
		{"in a snapshot", false, &dfsv1.ChunkConfig{Seed: seed, Pins: []uint64{7}}, true},
		{"without a seed", false, &dfsv1.ChunkConfig{}, false},
		{"open for writing", true, &dfsv1.ChunkConfig{Seed: seed}, false},
		{"born", false, &dfsv1.ChunkConfig{Seed: seed, Born: true}, false},
		{"truncated", false, &dfsv1.ChunkConfig{Seed: seed, CutVersion: 9}, false},
		{"written between snapshots", false, &dfsv1.ChunkConfig{Seed: seed, Pins: []uint64{7, 8}}, false},
	} {
		if got := OnlySeed(&namespace.Inode{TailOpen: c.tailOpen}, []*dfsv1.ChunkConfig{c.chunk}); got != c.want {
			t.Errorf("%s: OnlySeed = %v, want %v", c.name, got, c.want)
		}
	}
}
