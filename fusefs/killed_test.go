package fusefs_test

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"os/exec"
	"strings"
	"sync/atomic"
	"syscall"
	"testing"

	"golang.org/x/sys/unix"

	"dfs/client"
	"dfs/fusefs"
	"dfs/internal/dfs"
	"dfs/internal/suite"
)

// hung is a file system whose reads never return, as when all chunkservers are frozen. Its files
// have other writers, so every lock invalidates their pages. statfs counts the reads as inodes.
type hung struct {
	fusefs.Backend
	reads atomic.Int64
}

func (h *hung) GetAttrShared(_ context.Context, inode dfs.InodeID) (fusefs.Attr, bool, error) {
	return fusefs.Attr{Inode: inode, Mode: syscall.S_IFREG | 0o644, Nlink: 1, Length: 4096}, true, nil
}

func (h *hung) Open(ctx context.Context, _ client.Caller, inode dfs.InodeID, _, _, _ bool) (fusefs.File, fusefs.Attr, error) {
	a, _, err := h.GetAttrShared(ctx, inode)
	return hungFile{reads: &h.reads}, a, err
}

func (h *hung) StatFS(context.Context) (fusefs.Totals, error) {
	return fusefs.Totals{Inodes: h.reads.Load()}, nil
}

type hungFile struct {
	fusefs.File
	reads *atomic.Int64
}

func (f hungFile) ReadAt(ctx context.Context, _ []byte, _ int64) (int, error) {
	f.reads.Add(1)
	<-ctx.Done()
	return 0, ctx.Err()
}

func (f hungFile) ReadViews(ctx context.Context, p []byte, off int64) (int, [][]byte, func(), error) {
	n, err := f.ReadAt(ctx, p, off)
	return n, nil, func() {}, err
}

func (hungFile) SetLock(context.Context, client.LockSpec, bool) error        { return nil }
func (hungFile) ReleaseLocks(context.Context, client.LockKind, uint64) error { return nil }
func (hungFile) SetProgram(client.Program)                                   {}
func (hungFile) Confirm(context.Context) error                               { return nil }
func (hungFile) Flush(context.Context) error                                 { return nil }
func (hungFile) Close(context.Context) error                                 { return nil }

// A mount invalidated pages from its own process, and so waited uninterruptibly for a page that one
// of its own unanswered READs had locked. Killed then, it never ended, and nor did its programs.
func TestKilledWhileItDropsPages(t *testing.T) {
	suite.Long(t)
	suite.Need(t, suite.FUSE)
	dir := mountPoint(t)
	mount, err := start(roleHung, dir)
	must(t, err)
	defer mount.kill()
	defer unix.Unmount(dir, unix.MNT_FORCE|unix.MNT_DETACH) // This ends everything if the test fails.

	program := exec.Command("sh", "-c", `exec 3<"$1" 4<"$1" 2>&1; cat <&3 & read -r _; flock -s 4; wait`, "sh", dir+"/"+fakeName(0))
	program.Env = append(program.Environ(), "LC_ALL=C")
	proceed, err := program.StdinPipe()
	must(t, err)
	output, err := program.StdoutPipe()
	must(t, err)
	must(t, program.Start())
	eventually(t, "a READ holds a page", func() error {
		var st unix.Statfs_t
		if err := unix.Statfs(dir, &st); err != nil || st.Files == st.Ffree {
			return errors.Join(err, errors.New("none has arrived"))
		}
		return nil
	})
	must(t, proceed.Close())
	eventually(t, "the invalidation waits for the page", func() error {
		if waitsForLock(mount.cmd.Process.Pid) == nil {
			return nil
		}
		return waitsForLock(guardOf(mount))
	})

	other := exec.Command("flock", "-s", dir+"/"+fakeName(1), "true")
	must(t, other.Start())
	eventually(t, "the invalidation of another file does not queue behind it", func() error { return ended(other.Process.Pid) })
	must(t, other.Wait())

	guard := guardOf(mount)
	must(t, mount.cmd.Process.Kill())
	for _, pid := range []int{mount.cmd.Process.Pid, guard, program.Process.Pid} {
		eventually(t, "all processes have ended", func() error { return ended(pid) })
	}
	var said strings.Builder
	for lines := bufio.NewScanner(output); lines.Scan(); {
		fmt.Fprintln(&said, lines.Text())
	}
	program.Wait()
	if !strings.Contains(said.String(), "Transport endpoint is not connected") {
		t.Errorf("the programs said %q, want ENOTCONN", &said)
	}
	if err := unix.Stat(dir, &unix.Stat_t{}); !errors.Is(err, unix.ENOTCONN) {
		t.Errorf("stat of the mount point: %v, want ENOTCONN", err)
	}
}
