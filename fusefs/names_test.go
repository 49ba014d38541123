package fusefs_test

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"runtime"
	"strings"
	"sync"
	"testing"
	"time"

	"dfs/internal/suite"

	"golang.org/x/sys/unix"
)

// These tests cover the kernel's caching of directory names.

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// identity returns the inode that a path leads to, 0 for none.
func identity(t *testing.T, path string) uint64 {
	t.Helper()
	var st unix.Stat_t
	if err := unix.Lstat(path, &st); !errors.Is(err, unix.ENOENT) && !errors.Is(err, unix.ENOTDIR) {
		must(t, err)
	}
	return st.Ino
}

// keeps waits until the kernel walks a path with at most the given number of requests.
func keeps(t *testing.T, mount, path string, lookups int) {
	t.Helper()
	eventually(t, "the kernel keeps the names", func() error {
		identity(t, path)
		before := answered(t, mount, "lookup")
		identity(t, path)
		if n := answered(t, mount, "lookup") - before; n > lookups {
			return fmt.Errorf("%d LOOKUPs", n)
		}
		return nil
	})
}

func TestDeepPathIsKept(t *testing.T) {
	mount, _ := mountCluster(t)
	deep := freshDir(t, mount) + strings.Repeat("/d", 30)
	must(t, os.MkdirAll(deep, 0o755))
	keeps(t, mount, deep, 1) // other tests change the root
}

// oldNames has two mounts change small trees in turn, and returns how often a path resolved
// differently on the other mount right after a change. Kernels cache no names in directories that
// another client has just changed, so each tree is used for only a few changes.
func oldNames(t *testing.T, changes int, options ...string) (old int, parts [2]*part) {
	var mounts [2]string
	for i := range mounts {
		mounts[i], parts[i] = mountOf(t, masters(t), options...)
	}
	base, rng := filepath.Base(freshDir(t, mounts[0])), suite.Rand(t)
	paths := []string{"a", "b", "c", "a/a", "a/b", "b/a", "b/b", "a/a/a"}
	for done, round := 0, 0; done < changes; round++ {
		in := func(mount int, path string) string {
			return filepath.Join(mounts[mount%2], base, fmt.Sprint(round), path)
		}
		for _, dir := range []string{"a/a/a", "b/a", "b/b"} {
			must(t, os.MkdirAll(in(round, dir), 0o755))
		}
		for turn, made := rng.IntN(2), 0; made < 4; turn++ {
			for _, p := range paths {
				identity(t, in(0, p))
				identity(t, in(1, p))
			}
			x, y := in(turn, paths[rng.IntN(len(paths))]), in(turn, paths[rng.IntN(len(paths))])
			var err error
			switch rng.IntN(6) {
			case 0:
				err = os.Remove(x)
			case 1:
				err = os.Mkdir(x, 0o755)
			case 2:
				err = os.WriteFile(x, nil, 0o644)
			case 3:
				err = unix.Renameat2(unix.AT_FDCWD, x, unix.AT_FDCWD, y, unix.RENAME_EXCHANGE)
			default:
				err = unix.Rename(x, y)
			}
			if err != nil {
				continue
			}
			made++
			done++
			for _, p := range paths {
				if identity(t, in(turn+1, p)) != identity(t, in(turn, p)) {
					old++
				}
			}
		}
	}
	return old, parts
}

func TestNoOldName(t *testing.T) {
	suite.Long(t)
	old, mounts := oldNames(t, suite.Effort(80, 2000))
	if old > 0 {
		t.Errorf("%d old names were seen", old)
	}
	if guardOf(mounts[0]) == 0 || guardOf(mounts[1]) == 0 {
		t.Error("a kernel was never made to forget a name")
	}
	t.Run("with attr_timeout", func(t *testing.T) {
		if old, _ := oldNames(t, 40, "attr_timeout"); old == 0 {
			t.Error("the test finds no old name where there must be some")
		}
	})
}

// TestNamesInOneDirectory has six threads on two mounts make, rename and remove the same few files
// and directories.
func TestNamesInOneDirectory(t *testing.T) {
	a, _ := mountCluster(t)
	b, _ := mountCluster(t)
	base := filepath.Base(freshDir(t, a))
	var slowest [6]time.Duration
	rng := suite.Rand(t)
	var wg sync.WaitGroup
	for i := range slowest {
		wg.Go(func() {
			name := func() string { return filepath.Join([]string{a, b}[i%2], base, fmt.Sprint(rng.IntN(8))) }
			calls := []func() error{
				func() error { return unix.Mkdir(name(), 0o755) },
				func() error { return unix.Rmdir(name()) },
				func() error { return unix.Mknod(name(), unix.S_IFREG|0o644, 0) },
				func() error { return unix.Unlink(name()) },
				func() error { return unix.Rename(name(), name()) },
				func() error { return unix.Access(name(), unix.F_OK) },
			}
			for range suite.Effort(80, 2000) {
				began := time.Now()
				switch err := calls[rng.IntN(len(calls))](); err {
				case nil, unix.ENOENT, unix.EEXIST, unix.ENOTDIR, unix.EISDIR:
				case unix.ESTALE: // the kernel restarts a call only once if its file has gone
				default:
					t.Error(err)
				}
				slowest[i] = max(slowest[i], time.Since(began))
			}
		})
	}
	wg.Wait()
	t.Logf("slowest calls: %v", slowest)
	for i := range 8 {
		name := filepath.Join(base, fmt.Sprint(i))
		if x, y := identity(t, filepath.Join(a, name)), identity(t, filepath.Join(b, name)); x != y {
			t.Errorf("%s is inode %d on one mount, %d on the other", name, x, y)
		}
	}
}

// Another mount makes files in a directory, and fails to remove it. What is mounted there stays,
// and a program that works below it knows where it is.
func TestMountBelowStays(t *testing.T) {
	a, _ := mountCluster(t)
	b, _ := mountCluster(t)
	base := filepath.Base(freshDir(t, a))
	for _, name := range []string{"mounted", "work"} {
		must(t, os.Mkdir(filepath.Join(a, base, name), 0o755))
	}
	mounted, work := filepath.Join(a, base, "mounted"), filepath.Join(a, base, "work")
	must(t, unix.Mount("none", mounted, "tmpfs", 0, ""))
	defer unix.Unmount(mounted, unix.MNT_DETACH)
	must(t, os.WriteFile(filepath.Join(mounted, "there"), nil, 0o644))
	dir, err := os.Open(work)
	must(t, err)
	defer dir.Close()
	keeps(t, a, work, 1)
	for _, name := range []string{"mounted", "work"} {
		must(t, os.WriteFile(filepath.Join(b, base, name, "f"), nil, 0o644))
		if err := unix.Rmdir(filepath.Join(b, base, name)); err != unix.ENOTEMPTY {
			t.Fatal(err)
		}
	}
	if where, err := os.Readlink(fmt.Sprint("/proc/self/fd/", dir.Fd())); where != work {
		t.Errorf("the open directory is %q, %v", where, err)
	}
	_, err = os.Stat(filepath.Join(mounted, "there"))
	must(t, err)
}

// A mount is stopped while another renames a directory whose name its kernel has cached.
func TestRenamedWhileStopped(t *testing.T) {
	suite.Long(t)
	m, _ := ownCluster(t, "30s", nil)
	a, stopped := mountOf(t, m)
	b, _ := mountOf(t, m)
	must(t, os.MkdirAll(filepath.Join(b, "top/old/work"), 0o755))
	work, err := os.Open(filepath.Join(a, "top/old/work"))
	must(t, err)
	defer work.Close()
	keeps(t, a, work.Name(), 0)
	must(t, stopped.cmd.Process.Signal(unix.SIGSTOP))
	eventually(t, "every thread has stopped", func() error { return threadsStopped(stopped.cmd.Process.Pid) })
	err = os.Rename(filepath.Join(b, "top/old"), filepath.Join(b, "top/new"))
	must(t, errors.Join(err, stopped.cmd.Process.Signal(unix.SIGCONT)))
	if identity(t, work.Name()) != 0 {
		t.Error("the old name is there")
	}
	must(t, unix.Mkdirat(int(work.Fd()), "goes on", 0o755))
	if identity(t, filepath.Join(b, "top/new/work/goes on")) == 0 {
		t.Error("what a program has made in its directory is not there")
	}
}

// A file that was opened to read is closed without a FLUSH where no lock can depend on that.
func TestNoFlushWithLocalLocks(t *testing.T) {
	for options, want := range map[string]int{"": 1, "local_locks": 0} {
		mount, _ := mountOf(t, masters(t), options)
		file := filepath.Join(mount, "no-flush-"+options)
		must(t, os.WriteFile(file, []byte("x"), 0o644))
		eventually(t, "the count is right", func() error { // a request is counted after its answer
			before := answered(t, mount, "flush")
			for range 10 {
				_, err := os.ReadFile(file)
				must(t, err)
			}
			if n := answered(t, mount, "flush") - before; n != 10*want {
				return fmt.Errorf("with %q: %d FLUSHes for 10 files", options, n)
			}
			return nil
		})
	}
}

// Times, owners and modes that are set while a file's bytes are in flight persist, and a later
// write updates the times again.
func TestSetattrAfterWrite(t *testing.T) {
	a, _ := mountCluster(t)
	b, _ := mountCluster(t)
	base := filepath.Base(freshDir(t, a))
	began := time.Now().Add(-time.Minute)
	want := map[string]time.Time{}
	for _, size := range []int{100, 20_000, 300_000} {
		for i, at := range []time.Time{time.Unix(1e9, 5), time.Unix(0, 0), time.Unix(-5, 0), time.Unix(4e9, 0), {}} {
			name := filepath.Join(base, fmt.Sprint(size, "-", i))
			f, err := os.Create(filepath.Join(a, name))
			must(t, err)
			_, err = f.Write(make([]byte, size))
			must(t, err)
			if want[name] = at; at.IsZero() {
				must(t, os.Chtimes(f.Name(), began, began))
				_, err = f.Write([]byte("more"))
			} else {
				err = os.Chtimes(f.Name(), at, at)
			}
			must(t, errors.Join(err, f.Chown(7, 8), f.Chmod(0o440)))
			if info, err := f.Stat(); err != nil || !at.IsZero() && !info.ModTime().Equal(at) {
				t.Errorf("%s while it is open: %+v, %v; want %v", name, info, err, at)
			}
			must(t, f.Close())
		}
	}
	for _, mount := range []string{a, b} {
		for name, at := range want {
			var st unix.Stat_t
			must(t, unix.Stat(filepath.Join(mount, name), &st))
			mtime, ctime := time.Unix(st.Mtim.Unix()), time.Unix(st.Ctim.Unix())
			if dated := mtime.Equal(at) || at.IsZero() && mtime.After(began); !dated || ctime.Before(began) ||
				ctime.After(time.Now().Add(time.Hour)) || st.Uid != 7 || st.Mode&0o777 != 0o440 {
				t.Errorf("%s: mtime %v, ctime %v, owner %d, mode %o; want mtime %v", name, mtime, ctime, st.Uid, st.Mode, at)
			}
		}
	}
}

// Two mounts each move a directory into the other's at the same moment. Each holds the lock that
// the other's recall waits for, until the names expire.
func TestRenamesIntoEachOther(t *testing.T) {
	suite.Long(t)
	a, _ := mountCluster(t)
	b, _ := mountCluster(t)
	base := filepath.Base(freshDir(t, a))
	mounts, dirs := []string{a, b}, []string{"x", "y"}
	path := func(mount, dir, name int) string {
		return filepath.Join(mounts[mount], base, dirs[dir], fmt.Sprint(name))
	}
	for i := range 2 {
		must(t, os.MkdirAll(path(0, i, i), 0o755))
	}
	for i := range 2 {
		keeps(t, mounts[i], path(i, 1-i, 1-i), 1)
	}
	var wg sync.WaitGroup
	for i := range 2 {
		wg.Go(func() {
			if err := unix.Rename(path(i, i, i), path(i, 1-i, i)); err != nil {
				t.Error(err)
			} else if unix.Access(path(1-i, i, i), unix.F_OK) != unix.ENOENT {
				t.Errorf("%s is still there", path(1-i, i, i))
			}
		})
	}
	wg.Wait()
}

// A thread looks up a file, which then moves to where the thread creates a directory. Only
// rename(2) may be restarted for that: mkdir(2) would return ESTALE.
func TestMakeWhereAFileHasMoved(t *testing.T) {
	a, _ := mountCluster(t)
	b, _ := mountCluster(t)
	base := filepath.Base(freshDir(t, b))
	must(t, os.WriteFile(filepath.Join(b, base, "from"), nil, 0o644))
	dir, err := os.Open(filepath.Join(a, base))
	must(t, err)
	defer dir.Close()
	runtime.LockOSThread()
	defer runtime.UnlockOSThread()
	must(t, unix.Faccessat(int(dir.Fd()), "from", unix.F_OK, 0))
	must(t, os.Rename(filepath.Join(b, base, "from"), filepath.Join(b, base, "to")))
	if err := unix.Mkdirat(int(dir.Fd()), "to", 0o755); err != unix.EEXIST {
		t.Errorf("mkdir: %v", err)
	}
}
