package releasetest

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
	suite.Run(t, "internal/releasetest/mixed", suite.LastRelease(t), suite.Program(t))
}

// TestMirrorAcrossUpgrade continues a mirror of the last release, whichever site is upgraded first.
func TestMirrorAcrossUpgrade(t *testing.T) {
	suite.Long(t)
	suite.NoRace(t)
	for _, sites := range [][2]string{{"primary", "standby"}, {"standby", "primary"}} {
		suite.Run(t, "internal/releasetest/mirroring", suite.LastRelease(t), suite.Program(t), sites[0], sites[1])
	}
}
