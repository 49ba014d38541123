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
	if got, want := Run("id", "-u"), fmt.Sprintln(os.Geteuid()); got != want {
		t.Errorf("got %q, want %q", got, want)
	}
}
