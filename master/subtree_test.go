package master

import (
	"errors"
	"testing"

	"dfs/internal/auth"
	"dfs/internal/dfserr"
	"dfs/master/fsm"
	"dfs/master/pki"
	dfsv1 "dfs/proto/dfs/v1"
)

// TestLimitsAwaitTheLevel: an older master would stop on a command with a subtree limit, and would
// not confine a client that has one.
func TestLimitsAwaitTheLevel(t *testing.T) {
	l := &leader{authority: &pki.Authority{}, level: fsm.LevelGateway - 1}
	for _, users := range []auth.Users{{Path: "/a"}, {Gateway: true}} {
		if _, err := l.makeToken(t.Context(), TokenOptions{
			Role: auth.Client, Name: "ws1", Life: maxTokenLife,
			Joins: 1, Users: users,
		}); !errors.Is(err, dfserr.ErrUnsupported) {
			t.Errorf("a token for %v: %v", users, err)
		}
	}
	r := &dfsv1.RemoveRequest{Header: &dfsv1.MutationHeader{Caller: &dfsv1.Caller{Within: []byte("/a")}}}
	if err := l.confine(nil, r); !errors.Is(err, dfserr.ErrUnsupported) {
		t.Errorf("a request with a limit: %v", err)
	}
	batch := &dfsv1.BatchRequest{Changes: []*dfsv1.BatchChange{{Change: &dfsv1.BatchChange_Remove{Remove: r}}}}
	if err := l.fitLevel(&dfsv1.Command{Op: &dfsv1.Command_Batch{Batch: batch}}); err != nil || r.GetHeader().GetCaller().GetWithin() != nil {
		t.Errorf("a limit gets into the log in a part of a batch: %v, %v", batch, err)
	}
}

// TestUsersInheritTheLimit: a machine's users are confined to its subtree, and are not gateways.
func TestUsersInheritTheLimit(t *testing.T) {
	machine := auth.Identity{Role: auth.Client, ID: "ws1", Users: ";path=/a;gateway"}
	if user, err := userIdentity(machine, "1000:1000"); err != nil || user.Users != "1000:1000;path=/a" {
		t.Errorf("a user gets %q, %v", user.Users, err)
	}
	for _, users := range []string{"1000:1000;path=/b", "1000:1000;gateway", "0:0"} {
		if user, err := userIdentity(machine, users); !errors.Is(err, dfserr.ErrNoAccess) {
			t.Errorf("asking for %q gives %q, %v", users, user.Users, err)
		}
	}
}
