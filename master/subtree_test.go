package master

import (
	"errors"
	"testing"

	"dfs/internal/auth"
	"dfs/internal/dfserr"
	"dfs/master/authz"
	"dfs/master/fsm"
	"dfs/master/members"
	"dfs/master/pki"
	"dfs/master/term"
	dfsv1 "dfs/proto/dfs/v1"
)

// TestLimitsAwaitTheLevel: an older master would stop on a command with a subtree limit, and would
// not confine a client that has one.
func TestLimitsAwaitTheLevel(t *testing.T) {
	older := &term.Term{Level: fsm.LevelGateway - 1}
	for _, users := range []auth.Users{{Path: "/a"}, {Gateway: true}} {
		if _, err := members.New(older, &pki.Authority{}, nil, "").MakeToken(t.Context(), members.TokenOptions{
			Role: auth.Client, Name: "ws1", Life: members.MaxTokenLife,
			Joins: 1, Users: users,
		}); !errors.Is(err, dfserr.ErrUnsupported) {
			t.Errorf("a token for %v: %v", users, err)
		}
	}
	r := &dfsv1.RemoveRequest{Header: &dfsv1.MutationHeader{Caller: &dfsv1.Caller{Within: []byte("/a")}}}
	if err := authz.New(older, nil, nil, nil).Authorize(t.Context(), r); !errors.Is(err, dfserr.ErrUnsupported) {
		t.Errorf("a request with a limit: %v", err)
	}
}
