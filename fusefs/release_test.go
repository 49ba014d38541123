package fusefs_test

import (
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"testing"

	"dfs/internal/suite"

	"golang.org/x/sys/unix"
)

// TestLockAfterTheLastClose locks a file alternately on two mounts, without waiting, each time
// after the previous holder's last close has returned. The lock must never be refused.
func TestLockAfterTheLastClose(t *testing.T) {
	suite.Long(t)
	m := masters(t)
	a, _ := mountOf(t, m)
	b, _ := mountOf(t, m)
	dir := freshDir(t, a)
	other := filepath.Join(b, filepath.Base(dir))
	const times = 200
	lock := func(fd int, ofd bool) error {
		if ofd {
			return unix.FcntlFlock(uintptr(fd), unix.F_OFD_SETLK, &unix.Flock_t{Type: unix.F_WRLCK})
		}
		return unix.Flock(fd, unix.LOCK_EX|unix.LOCK_NB)
	}
	for _, c := range []struct {
		name  string
		size  int
		ofd   bool
		reads bool // so that the kernel reads ahead when the file is closed
		onOne bool // use a single mount
	}{
		{name: "flock"},
		{name: "open file description locks", ofd: true},
		{name: "flock, with reads ahead under way", size: 4 << 20, reads: true},
		{name: "flock on one mount, with reads ahead under way", size: 4 << 20, reads: true, onOne: true},
	} {
		t.Run(c.name, func(t *testing.T) {
			paths := []string{filepath.Join(dir, c.name), filepath.Join(other, c.name)}
			if c.onOne {
				paths[1] = paths[0]
			}
			if err := os.WriteFile(paths[0], make([]byte, c.size), 0o644); err != nil {
				t.Fatal(err)
			}
			refused := 0
			for i := range times {
				fd, err := unix.Open(paths[i%2], unix.O_RDWR|unix.O_CLOEXEC, 0)
				if err != nil {
					t.Fatal(err)
				}
				switch err := lock(fd, c.ofd); {
				case errors.Is(err, unix.EAGAIN):
					refused++
				case err != nil:
					t.Fatal(err)
				}
				if c.reads {
					if _, err := unix.Pread(fd, make([]byte, 8<<10), int64(i%2)<<20); err != nil {
						t.Fatal(err)
					}
				}
				if err := unix.Close(fd); err != nil {
					t.Fatal(err)
				}
			}
			if refused > 0 {
				t.Errorf("refused %d times of %d", refused, times)
			}
		})
	}
	t.Run("one that is held is refused", func(t *testing.T) {
		// The same holds after other descriptors of the open file were closed, which makes the
		// mount check for a RELEASE.
		for i, path := range []string{filepath.Join(dir, "held"), filepath.Join(other, "held"), filepath.Join(dir, "held")} {
			holder, err := os.OpenFile(filepath.Join(dir, "held"), os.O_RDWR|os.O_CREATE, 0o644)
			if err != nil {
				t.Fatal(err)
			}
			if err := lock(int(holder.Fd()), false); err != nil {
				t.Fatal(err)
			}
			for range i {
				dup, err := unix.Dup(int(holder.Fd()))
				if err != nil {
					t.Fatal(err)
				}
				unix.Close(dup)
			}
			f, err := os.OpenFile(path, os.O_RDWR, 0)
			if err != nil {
				t.Fatal(err)
			}
			for range 20 {
				if err := lock(int(f.Fd()), false); !errors.Is(err, unix.EAGAIN) {
					t.Fatalf("%s: %v", path, err)
				}
			}
			f.Close()
			holder.Close()
		}
	})
	t.Run("a file without a name", func(t *testing.T) {
		for i := range times / 20 {
			name := fmt.Sprintf("removed-%d", i)
			f, err := os.Create(filepath.Join(dir, name))
			if err != nil {
				t.Fatal(err)
			}
			g, err := os.OpenFile(filepath.Join(other, name), os.O_RDWR, 0)
			if err != nil {
				t.Fatal(err)
			}
			if err := errors.Join(lock(int(f.Fd()), false), os.Remove(f.Name()), f.Close()); err != nil {
				t.Fatal(err)
			}
			if err := lock(int(g.Fd()), false); err != nil {
				t.Fatalf("time %d: %v", i, err)
			}
			g.Close()
		}
	})
	t.Run("flock(1)", func(t *testing.T) {
		suite.Need(t, "flock")
		for i := range times / 10 {
			path := filepath.Join([]string{dir, other}[i%2], "program")
			if out, err := exec.Command("flock", "-n", path, "true").CombinedOutput(); err != nil {
				t.Fatal(fmt.Errorf("time %d: %w: %s", i, err, out))
			}
		}
	})
	t.Run("fcntl locks of a process that was killed", func(t *testing.T) {
		for i := range times / 20 {
			path := []string{filepath.Join(dir, "range"), filepath.Join(other, "range")}
			l := lockerWith(t)
			l.do("ok", "open f %s rw", path[i%2])
			l.do("ok", "set f w 0 0")
			l.do("ok", "write f text")
			l.kill()
			f, err := os.OpenFile(path[(i+1)%2], os.O_RDWR, 0)
			if err != nil {
				t.Fatal(err)
			}
			if err := unix.FcntlFlock(f.Fd(), unix.F_SETLK, &unix.Flock_t{Type: unix.F_WRLCK}); err != nil {
				t.Fatalf("time %d: %v", i, err)
			}
			f.Close()
		}
	})
}
