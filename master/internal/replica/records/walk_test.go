package records

import (
	"math/rand/v2"
	"slices"
	"testing"

	"github.com/hashicorp/raft"

	"dfs/internal/dfs"
	"dfs/master/chunks"
	"dfs/master/fsm"
	"dfs/master/kv"
	dfsv1 "dfs/proto/dfs/v1"
)

// stateWith returns a state at an apply level whose chunk i+1 is on placements[i].
func stateWith(t *testing.T, level uint32, placements [][]uint64) *fsm.View {
	db, err := kv.Open(t.TempDir(), kv.Options{})
	if err != nil {
		t.Fatal(err)
	}
	commands := []*dfsv1.Command{
		{Op: &dfsv1.Command_Format{Format: &dfsv1.FormatCommand{ClusterId: 1}}},
		{Op: &dfsv1.Command_Level{Level: &dfsv1.LevelCommand{Level: level}}},
		{Op: &dfsv1.Command_Create{Create: &dfsv1.CreateRequest{Name: []byte("f"), Mode: 0o100644}}},
	}
	for i, servers := range placements {
		add := &dfsv1.AddChunkRequest{Inode: uint64(dfs.RootInode) + 1, Index: int64(i)}
		commands = append(commands, &dfsv1.Command{Placement: servers, Op: &dfsv1.Command_AddChunk{AddChunk: add}})
	}
	var entries []*raft.Log
	for i, c := range commands {
		data, err := fsm.Encode(c)
		if err != nil {
			t.Fatal(err)
		}
		entries = append(entries, &raft.Log{Index: uint64(i + 1), Type: raft.LogCommand, Data: data})
	}
	f := fsm.New(db, fsm.Config{})
	f.ApplyBatch(entries)
	v, err := f.View()
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		v.Close()
		if err := db.Close(); err != nil {
			t.Error(err)
		}
	})
	return v
}

// The pages of a scope have exactly its chunks, once and in order, with and without the index.
func TestPagesCoverTheScope(t *testing.T) {
	rng := rand.New(rand.NewPCG(1, 2))
	placements := make([][]uint64, 3*PageSize)
	for i := range placements { // server 1 holds nearly everything, and servers from 5 on little
		first := uint64(1)
		if rng.IntN(50) == 0 {
			first = 2
		}
		placements[i] = []uint64{first, 3 + rng.Uint64N(2), 5 + rng.Uint64N(20)}
	}
	for _, level := range []uint32{1, fsm.Level} { // level 1 has no index
		v := stateWith(t, level, placements)
		for round := range 20 {
			var in Scope
			for s := range dfs.ServerID(26) {
				if rng.IntN(20) < round/2 {
					in.Servers = append(in.Servers, s)
				}
			}
			var want, got []dfs.ChunkID
			for i := range len(placements) + 10 {
				id, single := dfs.ChunkID(i+1), rng.IntN(4) < round%3
				if single {
					in.IDs = append(in.IDs, id)
				}
				if i < len(placements) && (single || in.HasMember(&chunks.Record{Replicas: dfs.Recast[dfs.ServerID](placements[i])})) {
					want = append(want, id)
				}
			}
			for after := dfs.ChunkID(0); after < LastChunk; {
				var err error
				if after, err = in.page(v, after, func(id dfs.ChunkID, _ *chunks.Record) { got = append(got, id) }); err != nil {
					t.Fatal(err)
				}
			}
			if !slices.Equal(got, want) {
				t.Fatalf("level %d, servers %v: %d chunks, want %d", level, in.Servers, len(got), len(want))
			}
		}
	}
}
