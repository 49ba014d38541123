package suite

import (
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"sync"
	"syscall"
	"testing"

	"dfs/internal/kernel"
	"dfs/internal/platform"

	"golang.org/x/sys/unix"
)

// Tests can have these needs, besides programs, files and Linux versions.
const (
	Root       = "root"
	Namespaces = "root with mounts and namespaces"
	FUSE       = "root with /dev/fuse"
	LargeFUSE  = "FUSE requests of 1 MiB (fs.fuse.max_pages_limit)"
	Ext4       = "TMPDIR on ext4"
	Xattrs     = "extended attributes in TMPDIR"
	Native     = "a build without the tag portable"
	GitHistory = "the git history of the last release"
	Downloads  = "package registries" // never skips; the test keeps the machine's network
)

// Need skips a test unless the machine has all that it needs. A need is a constant of this package,
// a version such as "Linux 6.9", a pattern of absolute paths, or a program in PATH. CI fails if a
// need is not met.
func Need(t testing.TB, needs ...string) {
	t.Helper()
	for _, need := range needs {
		if !has(t, need) {
			skip(t, NeedReason+need)
		}
	}
}

func has(t testing.TB, need string) bool {
	switch need {
	case Root:
		return os.Geteuid() == 0
	case Namespaces:
		return CanUnshare()
	case FUSE:
		f, err := os.OpenFile("/dev/fuse", os.O_RDWR, 0)
		return err == nil && f.Close() == nil && CanUnshare()
	case LargeFUSE:
		text, err := os.ReadFile("/proc/sys/fs/fuse/max_pages_limit") // older kernels allow 256
		pages, _ := strconv.Atoi(strings.TrimSpace(string(text)))
		return err != nil || pages*os.Getpagesize() >= 1<<20
	case Ext4:
		var disk unix.Statfs_t
		return unix.Statfs(os.TempDir(), &disk) == nil && disk.Type == unix.EXT4_SUPER_MAGIC
	case Xattrs:
		return unix.Setxattr(t.TempDir(), "user.probe", nil, 0) == nil
	case Native:
		return platform.Linux
	case GitHistory:
		return exec.Command("git", "-C", RootDir(t), "cat-file", "-e", lastRelease(t)).Run() == nil
	case Downloads:
		return true
	}
	if least, ok := strings.CutPrefix(need, "Linux "); ok {
		return kernel.Running() >= kernel.Parse(least)
	}
	if filepath.IsAbs(need) {
		found, _ := filepath.Glob(need)
		return len(found) > 0
	}
	_, err := exec.LookPath(need)
	return err == nil
}

// CanUnshare reports whether this process may create namespaces and mount. Root in a container
// often may not.
var CanUnshare = sync.OnceValue(func() bool {
	cmd := exec.Command("mount", "-t", "proc", "proc", "/proc")
	cmd.SysProcAttr = &syscall.SysProcAttr{Cloneflags: syscall.CLONE_NEWPID | syscall.CLONE_NEWNET, Unshareflags: syscall.CLONE_NEWNS}
	return os.Geteuid() == 0 && cmd.Run() == nil
})
