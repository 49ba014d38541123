package nss

import (
	"fmt"
	"os"
	"testing"

	"dfs/internal/suite"
)

func TestRunWithoutPath(t *testing.T) {
	suite.Need(t, "/usr/bin/id")
	t.Setenv("PATH", "")
	if got, err := Run("id", "-u"); got != fmt.Sprintln(os.Geteuid()) {
		t.Errorf("got %q, %v", got, err)
	}
}

func TestFailureIsNoAnswer(t *testing.T) {
	for command, fails := range map[string]bool{"exit 2": false, "exit 1": true, "kill $$": true} {
		if _, err := Run("sh", "-c", command); (err != nil) != fails {
			t.Errorf("%s: %v", command, err)
		}
	}
}
