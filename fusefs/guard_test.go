package fusefs_test

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"

	"golang.org/x/sys/unix"

	"dfs/client"
	"dfs/fusefs"
	"dfs/internal/dfs"
	"dfs/internal/dfserr"
	"dfs/internal/suite"
)

// stuck is a file system with the directories /p and /p/sub, in which mkdir never returns. An
// attempt to create /notifyN invalidates the name /p/sub. statfs counts the calls of mkdir that
// hang and the invalidations that have finished as inodes. It changes nothing, because any program
// on the machine may call it.
type stuck struct {
	fusefs.Backend
	holder client.NameHolder
	events atomic.Int64
	seen   sync.Map // the names of mkdir; an interrupted call is sent again, and must count once
}

const stuckP, stuckSub = 1000, 1001

func (s *stuck) Lease(dfs.InodeID) uint64                          { return 1 }
func (s *stuck) MayKeepName(dfs.InodeID, string, dfs.InodeID) bool { return true }
func (s *stuck) HeldBy(h client.Holder)                            { s.holder = h.(client.NameHolder) }

func (s *stuck) GetAttr(_ context.Context, inode dfs.InodeID) (fusefs.Attr, error) {
	return fusefs.Attr{Inode: inode, Mode: syscall.S_IFDIR | 0o777, Nlink: 2}, nil
}

func (s *stuck) Lookup(ctx context.Context, _ client.Caller, _ dfs.InodeID, name []byte) (fusefs.Attr, error) {
	if inode := map[string]dfs.InodeID{"p": stuckP, "sub": stuckSub}[string(name)]; inode != 0 {
		return s.GetAttr(ctx, inode)
	}
	return fusefs.Attr{}, dfserr.ErrNotExist
}

func (s *stuck) LookupName(ctx context.Context, who client.Caller, parent dfs.InodeID, name []byte) (fusefs.Attr, error) {
	return s.Lookup(ctx, who, parent, name)
}

func (s *stuck) Make(ctx context.Context, _ client.Caller, _ dfs.InodeID, name []byte, _ client.NewNode) (fusefs.Attr, error) {
	_, repeated := s.seen.LoadOrStore(string(name), true)
	if strings.HasPrefix(string(name), "notify") {
		if !repeated {
			go func() {
				s.holder.ForgetName(stuckSub)
				s.events.Add(1)
			}()
		}
		return fusefs.Attr{}, dfserr.ErrPermission
	}
	if !repeated {
		s.events.Add(1)
	}
	<-ctx.Done()
	return fusefs.Attr{}, ctx.Err()
}

func (s *stuck) StatFS(context.Context) (fusefs.Totals, error) {
	return fusefs.Totals{Inodes: s.events.Load()}, nil
}

// states returns the letters of the states of a process's threads, and its parent.
func states(pid int) (letters []byte, parent int) {
	stats, _ := filepath.Glob(fmt.Sprintf("/proc/%d/task/*/stat", pid))
	for _, name := range stats {
		if b, err := os.ReadFile(name); err == nil && len(b) > 0 {
			_, afterName, _ := bytes.CutLast(b, []byte(")"))
			fields := bytes.Fields(afterName)
			letters = append(letters, fields[0][0])
			parent, _ = strconv.Atoi(string(fields[1]))
		}
	}
	return letters, parent
}

// guardOf returns the guard that a mount's process has started, 0 when there is none.
func guardOf(mount *part) int {
	names, _ := filepath.Glob("/proc/[0-9]*/cmdline")
	for _, name := range names {
		pid, _ := strconv.Atoi(filepath.Base(filepath.Dir(name)))
		if b, _ := os.ReadFile(name); string(b) == fusefs.GuardName+"\x00" {
			if _, parent := states(pid); parent == mount.cmd.Process.Pid {
				return pid
			}
		}
	}
	return 0
}

// ended returns an error while a thread of a process is left.
func ended(pid int) error {
	if letters, _ := states(pid); len(bytes.Trim(letters, "Z")) > 0 {
		return fmt.Errorf("the threads of process %d are in the states %s", pid, letters)
	}
	return nil
}

// waitsForLock returns an error unless a thread of a process waits for a directory's lock.
func waitsForLock(pid int) error {
	names, _ := filepath.Glob(fmt.Sprintf("/proc/%d/task/*/wchan", pid))
	letters, _ := states(pid)
	for _, name := range names {
		if b, _ := os.ReadFile(name); bytes.ContainsRune(letters, 'D') && !bytes.Contains(b, []byte("request_wait")) {
			return nil
		}
	}
	return fmt.Errorf("the threads of process %d are in the states %s", pid, letters)
}

// TestKilledWhileItNotifies kills a mount at the worst moment. One program holds a directory's lock
// and waits for the mount. Other programs queue for the lock, and the notification queues after
// them.
func TestKilledWhileItNotifies(t *testing.T) {
	suite.Long(t)
	suite.Need(t, suite.FUSE)
	for _, guardFirst := range []bool{false, true} {
		t.Run(fmt.Sprint("its first guard was killed=", guardFirst), func(t *testing.T) {
			for range suite.Effort(2, 20) {
				killWhileItNotifies(t, guardFirst)
			}
		})
	}
}

func killWhileItNotifies(t *testing.T, guardFirst bool) {
	dir := mountPoint(t)
	mount, err := start(roleStuck, dir)
	if err != nil {
		t.Fatal(err)
	}
	defer mount.kill()
	defer unix.Unmount(dir, unix.MNT_FORCE|unix.MNT_DETACH) // unblocks everything if the test fails
	// The directory stays open. Otherwise the kernel could evict its name, and a notification would
	// have nothing to wait for.
	look := func() {
		fd, err := unix.Open(filepath.Join(dir, "p", "sub"), unix.O_PATH|unix.O_CLOEXEC, 0)
		must(t, err)
		t.Cleanup(func() { unix.Close(fd) })
	}
	var events uint64
	awaitEvent := func(what string) {
		events++
		eventually(t, what, func() error {
			var st unix.Statfs_t
			if err := unix.Statfs(dir, &st); err != nil || st.Files-st.Ffree != events {
				return errors.Join(err, fmt.Errorf("statfs counts %d events, want %d", st.Files-st.Ffree, events))
			}
			return nil
		})
	}
	guard := 0
	notify := func() {
		if err := os.Mkdir(filepath.Join(dir, fmt.Sprint("notify", events)), 0o777); !errors.Is(err, os.ErrPermission) {
			t.Fatalf("asking for a notification: %v", err)
		}
		eventually(t, "a guard is there", func() error {
			if guard = guardOf(mount); guard == 0 {
				return errors.New("none")
			}
			return nil
		})
	}
	if look(); guardFirst {
		notify()
		awaitEvent("the name is forgotten")
		if err := unix.Kill(guard, unix.SIGKILL); err != nil {
			t.Fatal(err)
		}
		eventually(t, "the guard has ended", func() error { return ended(guard) })
		look()
	}
	var programs []int
	for i := range 4 {
		cmd := exec.Command("mkdir", filepath.Join(dir, "p", fmt.Sprint(i)))
		if err := cmd.Start(); err != nil {
			t.Fatal(err)
		}
		go cmd.Wait()
		programs = append(programs, cmd.Process.Pid)
	}
	awaitEvent("one program holds the lock")
	eventually(t, "three programs stand in line", func() error {
		n := 0
		for _, pid := range programs {
			if waitsForLock(pid) == nil {
				n++
			}
		}
		if n < 3 {
			return fmt.Errorf("%d do", n)
		}
		return nil
	})
	notify()
	eventually(t, "the guard stands in line", func() error { return waitsForLock(guard) })
	if err := mount.cmd.Process.Kill(); err != nil {
		t.Fatal(err)
	}
	for _, pid := range append(programs, guard, mount.cmd.Process.Pid) {
		eventually(t, "all have ended", func() error { return ended(pid) })
	}
}
