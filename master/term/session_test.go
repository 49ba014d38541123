package term

import (
	"testing"

	"dfs/master/fsm"
	dfsv1 "dfs/proto/dfs/v1"
)

// A master of release 0.5.0 would stop at the field with the client's version.
func TestClientVersionNeedsItsLevel(t *testing.T) {
	for level, want := range map[uint32]string{fsm.LevelLosses - 1: "", fsm.LevelLosses: "1.0"} {
		open := &dfsv1.OpenSessionCommand{Software: "1.0"}
		err := (&Term{Level: level}).fitLevel(&dfsv1.Command{Op: &dfsv1.Command_OpenSession{OpenSession: open}})
		if err != nil || open.GetSoftware() != want {
			t.Errorf("level %d: the version is %q, and the error %v", level, open.GetSoftware(), err)
		}
	}
}
