package fusefs_test

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"runtime"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"
	"unsafe"

	"dfs/internal/suite"

	"golang.org/x/sys/unix"
)

// These tests cover what the mount knows about its processes, and how it treats invisible ones.

// container starts a process in its own pid namespace, in which outside processes have no PID.
var container = &syscall.SysProcAttr{Cloneflags: syscall.CLONE_NEWPID}

// playRenamer makes and renames directories while a timer goes off each millisecond. No call may
// fail.
func playRenamer(dir, times string) error {
	n, err := strconv.Atoi(times)
	if err != nil {
		return err
	}
	fmt.Println(ready)
	runtime.LockOSThread()
	if err := disturb(time.Millisecond); err != nil {
		return err
	}
	// Avoid package os, which retries calls that a signal has interrupted.
	for i := range n {
		from, to := filepath.Join(dir, fmt.Sprintf("made-%d", i)), filepath.Join(dir, fmt.Sprintf("renamed-%d", i))
		if err := unix.Mkdir(from, 0o755); err != nil {
			return fmt.Errorf("mkdir %d: %w", i, err)
		}
		if err := unix.Rename(from, to); err != nil {
			return fmt.Errorf("rename %d: %w", i, err)
		}
	}
	return nil
}

// disturb has a timer send this thread a signal again and again. Go's handler ignores it, and has
// system calls restarted.
func disturb(every time.Duration) error {
	const toThread = 4 // SIGEV_THREAD_ID
	event := struct {  // struct sigevent
		value       uint64
		signal, how int32
		thread      int32
		_           [44]byte
	}{signal: int32(unix.SIGALRM), how: toThread, thread: int32(unix.Gettid())}
	var timer int32
	if _, _, e := unix.RawSyscall(unix.SYS_TIMER_CREATE, unix.CLOCK_MONOTONIC, uintptr(unsafe.Pointer(&event)), uintptr(unsafe.Pointer(&timer))); e != 0 {
		return e
	}
	t := unix.NsecToTimespec(int64(every))
	when := unix.ItimerSpec{Interval: t, Value: t}
	if _, _, e := unix.RawSyscall6(unix.SYS_TIMER_SETTIME, uintptr(timer), 0, uintptr(unsafe.Pointer(&when)), 0, 0, 0); e != 0 {
		return e
	}
	return nil
}

// TestMountInAContainer uses a mount whose process cannot see those that use it.
func TestMountInAContainer(t *testing.T) {
	suite.Long(t)
	m := masters(t)
	dir, _ := mountAs(t, container, m)
	other, _ := mountOf(t, m)
	t.Run("signals that are handled interrupt nothing", func(t *testing.T) {
		p, err := start(roleRenamer, freshDir(t, dir), "100")
		if err != nil {
			t.Fatal(err)
		}
		if err := p.cmd.Wait(); err != nil {
			t.Error(err)
		}
	})
	t.Run("groups", func(t *testing.T) { groupCases(t, freshDir(t, dir)) })
	t.Run("locks", func(t *testing.T) {
		dir := freshDir(t, dir)
		runLockCases(t, "a mount that sees no process", dir, dir)
		runLockCases(t, "two mounts", dir, filepath.Join(other, filepath.Base(dir)))
	})
}

// groupCases has users do what only the members of a supplementary group may do, and what only
// others may.
func groupCases(t *testing.T, dir string) {
	const user, own, shared = 4101, 4102, 4103
	in := func(name string) string { return filepath.Join(dir, name) }
	must := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	for _, d := range []struct {
		name string
		mode uint32
	}{{"members", 0o770}, {"others", 0o707}, {"target", 0o770}, {"open", 0o777}, {"setgid", 0o2770}} {
		must(unix.Mkdir(in(d.name), 0o700))
		must(unix.Chown(in(d.name), 0, shared))
		must(unix.Chmod(in(d.name), d.mode))
	}
	for name, mode := range map[string]os.FileMode{"members/read": 0o640, "members/write": 0o660, "open/none": 0o600, "open/write": 0o660} {
		must(os.WriteFile(in(name), []byte("text"), 0o600))
		must(unix.Chown(in(name), 0, shared))
		must(os.Chmod(in(name), mode))
	}
	must(unix.Mkdir(in("members/moved"), 0o770))
	must(unix.Chown(in("members/moved"), 0, shared))
	must(unix.Chmod(in("members/moved"), 0o770))
	readable := func(name string) error {
		_, err := os.ReadFile(in(name))
		return err
	}
	type try struct {
		what   string
		do     func() error
		member error // the result for a member of the group
		other  error // the result for other users
	}
	tries := []try{
		{"make a file", func() error { return os.WriteFile(in("members/made"), []byte("x"), 0o600) }, nil, unix.EACCES},
		{"make a directory", func() error { return unix.Mkdir(in("members/dir"), 0o700) }, nil, unix.EACCES},
		{
			"make a directory in one that is for others",
			func() error { return errors.Join(unix.Mkdir(in("others/dir"), 0o700), unix.Rmdir(in("others/dir"))) }, unix.EACCES, nil,
		},
		{"list", func() error { _, err := os.ReadDir(in("members")); return err }, nil, unix.EACCES},
		{"look up", func() error { return unix.Access(in("members/read"), unix.F_OK) }, nil, unix.EACCES},
		{"read", func() error { return readable("members/read") }, nil, unix.EACCES},
		{"read what is the owner's", func() error { return readable("open/none") }, unix.EACCES, unix.EACCES},
		{"write", func() error { return os.WriteFile(in("open/write"), []byte("new"), 0) }, nil, unix.EACCES},
		{"truncate", func() error { return unix.Truncate(in("open/write"), 1) }, nil, unix.EACCES},
		{"touch", func() error { return unix.Utimes(in("open/write"), nil) }, nil, unix.EACCES},
		{"set an attribute", func() error { return unix.Setxattr(in("open/write"), "user.a", []byte("b"), 0) }, nil, unix.EACCES},
		{"read an attribute", func() error { _, err := unix.Getxattr(in("open/write"), "user.a", make([]byte, 10)); return err }, nil, unix.EACCES},
		{"remove an attribute", func() error { return unix.Removexattr(in("open/write"), "user.a") }, nil, unix.EACCES},
		{"link", func() error { return unix.Link(in("open/write"), in("members/link")) }, nil, unix.EACCES},
		{"rename", func() error { return unix.Rename(in("members/link"), in("target/link")) }, nil, unix.EACCES},
		{"move a directory", func() error { return unix.Rename(in("members/moved"), in("target/moved")) }, nil, unix.EACCES},
		{"remove", func() error { return unix.Unlink(in("target/link")) }, nil, unix.EACCES},
		{"give a file to the group, and set setgid", func() error {
			name := in(fmt.Sprintf("open/given-%d", time.Now().UnixNano()))
			if err := os.WriteFile(name, nil, 0o600); err != nil {
				return err
			}
			if err := unix.Chown(name, -1, shared); err != nil {
				return err
			}
			if err := unix.Chmod(name, 0o2770); err != nil {
				return err
			}
			var st unix.Stat_t
			if err := unix.Stat(name, &st); err != nil || st.Gid != shared || st.Mode&0o7777 != 0o2770 {
				return fmt.Errorf("mode %o, group %d, %w", st.Mode, st.Gid, err)
			}
			return nil
		}, nil, unix.EPERM},
	}
	// The non-member goes first, before the member has changed anything.
	for _, who := range []struct {
		name   string
		groups []int
	}{{"a stranger", nil}, {"a member", []int{own, shared}}} {
		asUser(t, user, own, who.groups, func() {
			for _, c := range tries {
				want := c.other
				if who.groups != nil {
					want = c.member
				}
				if err := c.do(); !errors.Is(err, want) {
					t.Errorf("%s: %s: %v, want %v", c.what, who.name, err, want)
				}
			}
		})
	}
}

// TestGroups runs the same cases on a mount that sees its processes, and without a mount.
func TestGroups(t *testing.T) {
	suite.Need(t, suite.Root)
	t.Run("local", func(t *testing.T) { groupCases(t, openDir(t)) })
	t.Run("mount", func(t *testing.T) {
		dir, _ := mountCluster(t)
		groupCases(t, freshDir(t, dir))
	})
}

// TestKill kills processes whose calls wait for a cluster that does not answer.
func TestKill(t *testing.T) {
	m, cluster := ownCluster(t, "30s", nil)
	dir, _ := mountOf(t, m)
	for _, c := range []struct {
		name  string
		write bool // so that the close at process exit has to call the master
		first syscall.Signal
		last  syscall.Signal
	}{
		{"at once", false, 0, unix.SIGKILL},
		{"after a signal that is handled", false, unix.SIGUSR1, unix.SIGKILL},
		{"with a file that was written", true, unix.SIGUSR1, unix.SIGKILL},
		{"by a signal that leaves a core", false, 0, unix.SIGXCPU},
		{"by one that leaves a core, after another", false, unix.SIGUSR1, unix.SIGXCPU},
	} {
		t.Run(c.name, func(t *testing.T) {
			path := filepath.Join(dir, strings.ReplaceAll(c.name, " ", "-"))
			l := lockerWith(t)
			whole, err := unix.PidfdOpen(l.pid(), 0) // readable when all its threads have ended
			if err != nil {
				t.Fatal(err)
			}
			defer unix.Close(whole)
			l.do("ok", "open f %s rw", path)
			if c.write {
				l.do("ok", "write f text")
			}
			if err := cluster.cmd.Process.Signal(unix.SIGSTOP); err != nil {
				t.Fatal(err)
			}
			defer cluster.cmd.Process.Signal(unix.SIGCONT)
			eventually(t, "every thread has stopped", func() error { return threadsStopped(cluster.cmd.Process.Pid) })
			tid := l.block("truncate f")
			for l.state(tid) != "S" { // for the answer
				runtime.Gosched()
			}
			if c.first != 0 {
				if err := unix.Tgkill(l.pid(), tid, c.first); err != nil {
					t.Fatal(err)
				}
				// The thread waits uninterruptibly once the kernel has sent the interrupt. The
				// mount has read that before it answers any later request.
				for l.state(tid) != "D" {
					runtime.Gosched()
				}
				for range 10 {
					if _, err := os.ReadFile(filepath.Join(dir, ".dfs", "config")); err != nil {
						t.Fatal(err)
					}
				}
			}
			if err := unix.Tgkill(l.pid(), tid, c.last); err != nil {
				t.Fatal(err)
			}
			began := time.Now()
			for n := 0; n == 0; {
				if n, err = unix.Poll([]unix.PollFd{{Fd: int32(whole), Events: unix.POLLIN}}, 100); err != nil && !errors.Is(err, unix.EINTR) {
					t.Fatal(err)
				}
				if n = max(n, 0); n == 0 && time.Since(began) > waitTimeout/4 {
					t.Fatal("it goes on waiting")
				}
			}
			t.Logf("it ended after %v", time.Since(began))
		})
	}
}
