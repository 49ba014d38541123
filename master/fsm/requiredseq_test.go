package fsm

import (
	"testing"

	"dfs/internal/dfs"
	dfsv1 "dfs/proto/dfs/v1"
)

// A master of release 0.5.0 stops at a field that it does not know.
func TestRequiredSeqNeedsItsLevel(t *testing.T) {
	for level, want := range map[uint32]uint64{LevelLosses - 1: 0, LevelLosses: 5} {
		m := newOldMachine(t)
		m.must(levelCmd(level))
		file := m.mkfile("/", "written")
		count := &dfsv1.HoleCount{Chunk: m.addChunk(file, 0, 0).GetChunk(), ChunkLength: 1, RequiredSeq: 5}
		commit := &dfsv1.CommitLengthRequest{Inode: file, Counts: []*dfsv1.HoleCount{count}}
		direct := &dfsv1.Command{Header: asRoot(), Op: &dfsv1.Command_CommitLength{CommitLength: commit}}
		m.must(direct)
		if got := m.records()[dfs.ChunkID(count.GetChunk())].RequiredSeq; got != dfs.Seq(want) {
			t.Errorf("at level %d, the record requires mutation %d", level, got)
		}
		writeBack := &dfsv1.Command{Op: &dfsv1.Command_ChangeNames{ChangeNames: &dfsv1.ChangeNamesRequest{
			Changes: []*dfsv1.NameChange{{Change: &dfsv1.NameChange_Commit{Commit: commit}}},
		}}}
		for _, cmd := range []*dfsv1.Command{direct, writeBack} {
			count.RequiredSeq = 5
			if Stamp(cmd, level, 1); count.GetRequiredSeq() != want {
				t.Errorf("at level %d, the leader proposes %v", level, cmd)
			}
		}
	}
}
