//go:build !race

package outside

import (
	"testing"

	"dfs/internal/suite"
)

func TestSDKCompilesElsewhere(t *testing.T) {
	suite.Long(t)
	for _, system := range []string{"darwin", "windows"} {
		suite.Run(t, "env", "GOOS="+system, "go", "build", "-gcflags=all=-N -l -dwarf=false", "./client/...")
	}
}

// TestPortableSDK runs the SDK's tests with the code that it uses on those systems.
func TestPortableSDK(t *testing.T) {
	suite.Long(t)
	suite.Later(t)
	suite.Run(t, "go", "test", "-tags", "portable", "-short", "-vet=off", "-count=1", "./client/...", "./internal/rpc", "./internal/join")
}

// TestOldKernel runs tests of the mount under Linux 6.1.
func TestOldKernel(t *testing.T) {
	suite.Long(t)
	suite.Later(t)
	suite.Need(t, suite.Downloads, "apt-get", "cpio", "qemu-system-x86_64", "/usr/lib/x86_64-linux-gnu")
	suite.Run(t, "go", "test", "-c", "-vet=off", "-o", "out/oldkernel/", "./fusefs", "./fusefs/internal/guard")
	suite.Run(t, "tools/oldkernel/run", `out/oldkernel/guard.test
		out/oldkernel/fusefs.test -test.v -test.run 'TestPosix$/mount|TestWholeAppends|TestConcurrentPrograms$|TestKernel|TestOpenDescriptors'`)
}
