// Not built with the race detector: this test only runs other programs.

//go:build !race

package outside

import (
	"testing"

	"dfs/internal/suite"
)

// TestHadoopAdapter builds the jar against the oldest supported Hadoop. It then runs the linter,
// Hadoop's contract tests and the adapter's own tests against a recent one.
func TestHadoopAdapter(t *testing.T) {
	suite.Long(t)
	suite.Later(t)
	suite.Need(t, suite.Downloads, suite.FUSE, suite.Xattrs, "Linux 6.6", "mvn", "javac", "setpriv", "setfacl")
	suite.Program(t)
	suite.Make(t, "out/hadoop/dfs-hadoop.jar")
	suite.Run(t, "hadoop/check")
}
