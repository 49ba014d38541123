package fusefs_test

import (
	"bytes"
	"errors"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"golang.org/x/sys/unix"

	"dfs/fusefs"
	"dfs/internal/suite"
)

// forwardingSyncFS returns the option of a mount to which the kernel sends SYNCFS. An ordinary
// mount needs Linux 7.4 for that, but one of a block device gets it earlier.
func forwardingSyncFS(t *testing.T) string {
	suite.Long(t)
	suite.Need(t, suite.FUSE, "Linux 6.18", "/dev/loop-control", "losetup")
	image := filepath.Join(t.TempDir(), "image")
	must(t, os.WriteFile(image, make([]byte, 4096), 0o600))
	out, err := exec.Command("losetup", "--find", "--show", image).Output()
	must(t, err)
	device := strings.TrimSpace(string(out))
	t.Cleanup(func() { must(t, exec.Command("losetup", "--detach", device).Run()) })
	return "fuseblk=" + device
}

func syncFS(dir string) error {
	d, err := os.Open(dir)
	if err != nil {
		return err
	}
	return errors.Join(unix.Syncfs(int(d.Fd())), d.Close())
}

func TestSyncFSSurvivesPowerFailure(t *testing.T) {
	option := forwardingSyncFS(t)
	cluster, err := start(roleCluster, t.TempDir(), "30s", "crashable")
	must(t, err)
	t.Cleanup(cluster.kill)
	mount, process := mountOf(t, cluster.said, option)
	data := bytes.Repeat([]byte("durable"), 3000)
	must(t, os.WriteFile(filepath.Join(mount, "closed"), data, 0o644))
	writeMode{open: unix.O_RDWR}.write(t, filepath.Join(mount, "open"), unix.O_CREAT, data)
	must(t, syncFS(mount))
	process.kill()
	must(t, cluster.command("powerfail", 0))

	mount, _ = mountOf(t, cluster.said)
	for _, name := range []string{"closed", "open"} {
		if got, err := os.ReadFile(filepath.Join(mount, name)); err != nil || !bytes.Equal(got, data) {
			t.Errorf("%s: %d bytes are left after the power failure (%v)", name, len(got), err)
		}
	}
}

// sync(2) and a remount discard the error, so the next flush must report it.
func TestSyncFSKeepsItsError(t *testing.T) {
	option := forwardingSyncFS(t)
	mount, _ := mountOf(t, masters(t), option, "failing_sync")
	path := filepath.Join(freshDir(t, mount), "f")
	must(t, os.WriteFile(path, nil, 0o644))
	f, err := os.OpenFile(path, os.O_RDWR, 0)
	must(t, err)
	if err := syncFS(mount); !errors.Is(err, unix.EIO) {
		t.Errorf("syncfs returns %v, want EIO", err)
	}
	must(t, unix.Mount("", mount, "", unix.MS_REMOUNT, "")) // as the evictor does
	must(t, f.Close())
	if err := fusefs.Flush(mount); !errors.Is(err, unix.EIO) {
		t.Errorf("the next flush returns %v, want EIO", err)
	}
	eventually(t, "a later flush", func() error { return fusefs.Flush(mount) }) // close does not wait for the RELEASE
}
