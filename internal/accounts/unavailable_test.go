package accounts

import (
	"os/user"
	"testing"

	"dfs/internal/dfserr"
)

type withoutGroupNames struct{ Table }

func (withoutGroupNames) GroupByName(string) (*user.Group, error) { return nil, dfserr.ErrUnavailable }

func TestUnavailableNames(t *testing.T) {
	for group, fails := range map[string]bool{"domain users": true, "513": false, "": false} {
		if err := New(withoutGroupNames{}).Unavailable("missing", group); (err != nil) != fails {
			t.Errorf("group %q: %v", group, err)
		}
	}
}
