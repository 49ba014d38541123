//go:build !race

package outside

import (
	"bytes"
	"os"
	"path/filepath"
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
	suite.Run(t, "go", "test", "-c", "-vet=off", "-o", "out/oldkernel/", "./fusefs", "./fusefs/internal/blocking")
	suite.Run(t, "tools/oldkernel/run", `out/oldkernel/blocking.test
		out/oldkernel/fusefs.test -test.v -test.run 'TestPosix$/mount|TestWholeAppends|TestConcurrentPrograms$|TestKernel|TestOpenDescriptors'`)
}

// TestConversionToLUKS follows docs/admin/encryption.md on three nodes under Linux 6.1. The script
// first shows that each disk has the secret, so its absence afterwards is the runbook's work.
func TestConversionToLUKS(t *testing.T) {
	suite.Long(t)
	suite.Later(t)
	suite.Need(t, suite.Downloads, "apt-get", "cpio", "cryptsetup", "ip", "jq", "mkfs.ext4", "qemu-system-x86_64", "/usr/lib/x86_64-linux-gnu")
	const secret = "for-our-eyes-only"
	var images []string
	for range 3 {
		for _, size := range []string{"256M", "1G", "64M"} { // for the chunks, the master and its backups
			image := filepath.Join(t.TempDir(), "disk")
			suite.Run(t, "mkfs.ext4", "-q", image, size)
			images = append(images, image)
		}
	}
	script := "internal/suite/outside/testdata/convert-to-luks " + suite.Program(t) + " " + secret
	suite.Run(t, "tools/oldkernel/run", append([]string{script}, images...)...)
	for i, image := range images {
		data, err := os.ReadFile(image)
		if err != nil {
			t.Fatal(err)
		}
		if !bytes.HasPrefix(data, []byte("LUKS")) || bytes.Contains(data, []byte(secret)) {
			t.Errorf("disk %d has no LUKS header, or still has plain text", i)
		}
	}
}

// TestAutomount runs under Linux 6.1, because the kernels of test machines often lack autofs.
func TestAutomount(t *testing.T) {
	suite.Long(t)
	suite.Later(t)
	suite.Need(t, suite.Downloads, "apt-get", "cpio", "perl", "pgrep", "qemu-system-x86_64", "/usr/lib/x86_64-linux-gnu")
	suite.Run(t, "tools/oldkernel/run", "setsid --wait internal/suite/outside/testdata/automount "+suite.Program(t))
}
