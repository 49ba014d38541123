package fusefs_test

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"golang.org/x/sys/unix"

	"dfs/internal/suite"
)

// The kernel asks for a directory's ACL when a user other than the owner uses it. For a removed
// directory the mount answered ESTALE.
func TestACLOfRemovedDirectory(t *testing.T) {
	suite.Long(t)
	mount, _ := mountCluster(t)
	dir := filepath.Join(freshDir(t, mount), "d")
	must(t, os.Mkdir(dir, 0o775))
	fd, err := unix.Open(dir, unix.O_PATH|unix.O_CLOEXEC, 0)
	must(t, err)
	defer unix.Close(fd)
	other, _ := mountCluster(t)
	witness, err := unix.Open(other+strings.TrimPrefix(dir, mount), unix.O_PATH|unix.O_CLOEXEC, 0)
	must(t, err)
	defer unix.Close(witness)
	must(t, os.Remove(dir))
	eventually(t, "the master has freed the inode", func() error {
		if err := unix.Fstat(witness, &unix.Stat_t{}); !errors.Is(err, unix.ESTALE) {
			return fmt.Errorf("fstat on another mount: %v", err)
		}
		return nil
	})
	asUser(t, alice, nobody, nil, func() {
		if err := unix.Fstatat(fd, ".", &unix.Stat_t{}, 0); err != nil {
			t.Errorf("stat of the removed directory: %v", err)
		}
	})
}
