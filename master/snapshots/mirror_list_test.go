package snapshots

import (
	"errors"
	"testing"

	"dfs/internal/dfserr"
	"dfs/master/fsm"
	"dfs/master/term"
	dfsv1 "dfs/proto/dfs/v1"
)

// This refusal keeps a cluster from being a mirror's source while a master of release 0.5.0 could
// become its leader.
func TestListMirrorsWaitsForItsLevel(t *testing.T) {
	s := &Service{Term: &term.Term{Level: fsm.LevelMirrors - 1}}
	if _, err := s.ListMirrors(t.Context(), &dfsv1.ListMirrorsRequest{}); !errors.Is(err, dfserr.ErrUnsupported) {
		t.Errorf("got %v", err)
	}
}
