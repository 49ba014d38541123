package main

import (
	"fmt"
	"testing"

	"dfs/internal/suite"
)

// TestShortages runs real servers under low limits. Each case is a function of the script.
func TestShortages(t *testing.T) {
	suite.Later(t)
	suite.NoRace(t)
	suite.Need(t, suite.FUSE, "ip", "prlimit", "unshare")
	program := suite.Program(t)
	for _, shortage := range []string{"descriptors", "inodes"} {
		t.Run(shortage, func(t *testing.T) {
			suite.Run(t, "unshare", "--mount", "--net", "--pid", "--kill-child", "--mount-proc",
				"bash", "cmd/dfs/testdata/shortages.sh", program, suite.SocketDir(t), shortage, fmt.Sprint(suite.Effort(1500, 20_000)))
		})
	}
}
