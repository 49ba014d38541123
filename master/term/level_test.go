package term

import (
	"errors"
	"testing"

	"dfs/internal/dfserr"
	"dfs/master/fsm"
	dfsv1 "dfs/proto/dfs/v1"
)

// TestInnerLimitsAwaitTheLevel: an older master would stop on a subtree limit inside a batch.
func TestInnerLimitsAwaitTheLevel(t *testing.T) {
	older := &Term{Level: fsm.LevelGateway - 1}
	r := &dfsv1.RemoveRequest{Header: &dfsv1.MutationHeader{Caller: &dfsv1.Caller{Within: []byte("/a")}}}
	batch := &dfsv1.BatchRequest{Changes: []*dfsv1.BatchChange{{Change: &dfsv1.BatchChange_Remove{Remove: r}}}}
	if err := older.fitLevel(&dfsv1.Command{Op: &dfsv1.Command_Batch{Batch: batch}}); err != nil || r.GetHeader().GetCaller().GetWithin() != nil {
		t.Errorf("a limit gets into the log in a part of a batch: %v, %v", batch, err)
	}
}

// TestBatchedXattrsAwaitTheLevel: an older master would stop on this kind of change.
func TestBatchedXattrsAwaitTheLevel(t *testing.T) {
	batch := &dfsv1.BatchRequest{Changes: []*dfsv1.BatchChange{{Change: &dfsv1.BatchChange_SetXattr{SetXattr: &dfsv1.SetXattrRequest{}}}}}
	for level, want := range map[uint32]error{fsm.LevelXattrs - 1: dfserr.ErrUnsupported, fsm.LevelXattrs: nil} {
		if err := (&Term{Level: level}).fitLevel(&dfsv1.Command{Op: &dfsv1.Command_Batch{Batch: batch}}); !errors.Is(err, want) {
			t.Errorf("at level %d: %v, want %v", level, err, want)
		}
	}
}
