package fsm

import (
	"testing"

	"dfs/internal/dfs"
	dfsv1 "dfs/proto/dfs/v1"
)

// An old log must give the same state as before.
func TestRequiredSeqNeedsItsLevel(t *testing.T) {
	for level, want := range map[uint32]uint64{levelLosses - 1: 0, levelLosses: 5} {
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
	}
}
