package main

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"

	"golang.org/x/sys/unix"

	"dfs/internal/suite"
)

// hungDirectory returns the mount point of a FUSE file system that nobody serves, so that every
// call to it hangs. After fail they all return an error.
func hungDirectory(t *testing.T) (dir string, fail func() error) {
	dir, device := t.TempDir(), must(os.OpenFile("/dev/fuse", os.O_RDWR, 0))
	options := fmt.Sprintf("fd=%d,rootmode=40000,user_id=0,group_id=0", device.Fd())
	if err := unix.Mount("hung", dir, "fuse", 0, options); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		_ = device.Close() // the test may have closed it
		if err := unix.Unmount(dir, unix.MNT_DETACH); err != nil {
			t.Error(err)
		}
	})
	return dir, device.Close
}

// Even a stat of the directory, in the check of the configuration, used to block the start.
func TestChunkserverStartsBesideADeadDirectory(t *testing.T) {
	suite.Later(t)
	suite.NoRace(t)
	h := newHosts(t, 1, "10.0.0.0/24")[0]
	h.initCluster()
	server := h.servers[1]
	logs := func(text string, times int) {
		t.Helper()
		eventually(t, func() error {
			if n := strings.Count(server.logText(), text); n < times {
				return fmt.Errorf("the log has %q %d times", text, n)
			}
			return nil
		})
	}
	logs("disk formatted", 1)
	logs(`"serving"`, 1)
	if err := server.end(syscall.SIGTERM); err != nil {
		t.Fatal(err)
	}
	dead, fail := hungDirectory(t)
	h.env = append(h.env, "DFS_CHUNKSERVER_DIRS="+dead+","+filepath.Join(h.dir, "var", "chunks"))
	server.start()
	logs("the start waits for disks", 1)
	logs("is set aside, because it hangs", 1)
	logs(`"serving"`, 2)
	if err := fail(); err != nil {
		t.Fatal(err)
	}
	logs("cannot open disk "+dead, 1)
	logs(`"serving"`, 3)
	eventually(t, func() error {
		if out, _ := h.typed("dfs admin health"); !strings.Contains(out, "failed disks") {
			return fmt.Errorf("health says %s", out)
		}
		return nil
	})
}
