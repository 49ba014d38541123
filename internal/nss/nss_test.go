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

// A mount's PATH may lead into that mount, which would then wait for itself.
func TestPathComesSecond(t *testing.T) {
	suite.Need(t, "/usr/bin/id")
	dir := t.TempDir()
	if err := os.WriteFile(dir+"/id", []byte("#!/bin/sh\necho other\n"), 0o755); err != nil {
		t.Fatal(err)
	}
	t.Setenv("PATH", dir)
	if got, err := Run("id", "-u"); got != fmt.Sprintln(os.Geteuid()) {
		t.Errorf("got %q, %v", got, err)
	}
}

func TestAbsenceIsAnAnswer(t *testing.T) {
	for _, program := range []string{"id", "no-such-program"} {
		if got, err := Run(program, "-u", "--", "no-such-user"); got != "" || err != nil {
			t.Errorf("%s: got %q, %v", program, got, err)
		}
	}
}
