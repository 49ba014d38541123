package compat

import (
	"testing"

	"dfs/internal/suite"
)

// TestMixedReleases has the servers, mounts and shells of the last release and of this tree use one
// another, as during an upgrade.
func TestMixedReleases(t *testing.T) {
	suite.Long(t)
	suite.NoRace(t)
	suite.Need(t, suite.FUSE, "fallocate", "flock", "setpriv")
	suite.Run(t, "internal/compat/mixed", suite.LastRelease(t), suite.Program(t))
}
