package volume

import (
	"fmt"
	"os"
	"path/filepath"
	"testing"

	"dfs/internal/suite"
)

// inspectVariable makes the test binary print the encryption of a directory.
const inspectVariable = "DFS_TEST_INSPECT"

func TestMain(m *testing.M) {
	if dir := os.Getenv(inspectVariable); dir != "" {
		fmt.Println(Inspect(dir, nil).Encryption)
		return
	}
	m.Run()
}

// TestPlainTextBesideLUKS inspects real file systems that are only partly encrypted, under Linux
// 6.1.
func TestPlainTextBesideLUKS(t *testing.T) {
	suite.Long(t)
	suite.Later(t)
	suite.Need(t, suite.Downloads, "apt-get", "cpio", "cryptsetup", "dmsetup", "mkfs.ext4", "mkfs.xfs", "qemu-system-x86_64", "/usr/lib/x86_64-linux-gnu")
	self, err := os.Executable()
	must(t, err)
	args := []string{"cmd/dfs/internal/volume/testdata/plain-beside-luks " + self}
	for _, size := range []string{"340M", "90M", "70M"} {
		image := filepath.Join(t.TempDir(), "disk")
		suite.Run(t, "truncate", "--size", size, image)
		args = append(args, image)
	}
	suite.Run(t, "tools/oldkernel/run", args...)
}
