package members

import (
	"errors"
	"testing"

	"dfs/internal/auth"
	"dfs/internal/dfserr"
)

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
