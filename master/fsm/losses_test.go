package fsm

import (
	"testing"

	"dfs/internal/dfs"
	"dfs/master/chunks"
	dfsv1 "dfs/proto/dfs/v1"
)

// Masters of release 0.5.0 apply the same commands, so the rules about losses wait for their level.
func TestRulesAboutLossesNeedTheirLevel(t *testing.T) {
	for _, level := range []uint32{levelLosses - 1, levelLosses} {
		m := newOldMachine(t)
		m.must(levelCmd(level))
		file := m.mkfile("/", "written")
		written := m.addChunk(file, 0, 0).GetChunk()
		m.must(&dfsv1.Command{Header: asRoot(), Op: &dfsv1.Command_CommitLength{CommitLength: &dfsv1.CommitLengthRequest{
			Inode: file, Counts: []*dfsv1.HoleCount{{Chunk: written, ChunkLength: 1}},
		}}})
		if born := m.records()[dfs.ChunkID(written)].Born; born != (level == levelLosses) {
			t.Errorf("at level %d, a counted chunk is born: %v", level, born)
		}

		_, ids := m.chunkedFile("/", "coded", 1)
		m.codeForRestore(ids[0], true)
		m.must(&dfsv1.Command{Op: &dfsv1.Command_FinishDecode{FinishDecode: &dfsv1.FinishDecodeCommand{
			Chunk: uint64(ids[0]), ExpectVersion: uint64(m.records()[ids[0]].Version), Replicas: []uint64{1, 2},
		}}})
		m.inView(func(v *View) {
			kept := true
			err := v.GarbageList(GarbageID{}, func(_ GarbageID, g chunks.Garbage) bool {
				kept = g.DeletedAt != chunks.NotKept
				return false
			})
			if err != nil || kept == (level == levelLosses) {
				t.Errorf("at level %d, a decoded stripe is kept: %v; error %v", level, kept, err)
			}
		})
	}
}
