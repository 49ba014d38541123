package term

import (
	"errors"
	"slices"
	"testing"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"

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

// TestGuardsStayOutOfTheLog: one replacing rename stopped the masters of release 0.7.0 during an
// upgrade. The test puts a guard in each place at which a command can have one.
func TestGuardsStayOutOfTheLog(t *testing.T) {
	guard := (&dfsv1.ReplaceGuard{}).ProtoReflect().Descriptor()
	var places [][]protoreflect.FieldDescriptor
	var search func(m protoreflect.MessageDescriptor, path []protoreflect.FieldDescriptor)
	search = func(m protoreflect.MessageDescriptor, path []protoreflect.FieldDescriptor) {
		if m == guard {
			places = append(places, path)
		}
		for i := range m.Fields().Len() {
			if f := m.Fields().Get(i); f.Message() != nil && !slices.Contains(path, f) {
				search(f.Message(), append(slices.Clone(path), f))
			}
		}
	}
	search((&dfsv1.Command{}).ProtoReflect().Descriptor(), nil)
	if len(places) == 0 {
		t.Fatal("no command has a guard")
	}
	for _, path := range places {
		cmd := &dfsv1.Command{}
		m := cmd.ProtoReflect()
		for _, f := range path {
			if f.IsList() {
				m = m.Mutable(f).List().AppendMutable().Message()
			} else {
				m = m.Mutable(f).Message()
			}
		}
		before := proto.CloneOf(cmd)
		if proto.Size(withoutGuards(cmd)) == proto.Size(before) || !proto.Equal(cmd, before) {
			t.Errorf("%v becomes %v, and is %v afterwards", before, withoutGuards(cmd), cmd)
		}
	}
}
