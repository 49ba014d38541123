package fusefs_test

import (
	"errors"
	"os"
	"os/exec"
	"slices"
	"testing"

	"golang.org/x/sys/unix"

	"dfs/fusefs"
)

// lose crashes the worker with unsent writes to an open file.
func (s *scene) lose(name string) {
	s.Helper()
	s.trap("listxattr.unsent", 1)
	_, err := unix.Listxattr(s.here+"/"+name, nil)
	s.must(err)
}

func (s *scene) as(uid int, do func() error) (err error) {
	asUser(s.T, uid, uid, nil, func() { err = do() })
	return err
}

// lostFile returns alice's descriptor of "out/sub/part", whose writes are lost.
func (s *scene) lostFile() (f *os.File) {
	s.Helper()
	s.must(os.Chmod(s.here, 0o777))
	s.must(s.as(alice, func() (err error) {
		if err = os.MkdirAll(s.here+"/out/sub", 0o755); err == nil {
			f, err = os.OpenFile(s.here+"/out/sub/part", os.O_CREATE|os.O_WRONLY, 0o644)
		}
		return err
	}))
	s.Cleanup(func() { f.Close() })
	s.lose("out/sub/part")
	return f
}

// closedLostFile is lostFile for a writer that ignores the error of close. It returns the path.
func (s *scene) closedLostFile() string {
	s.Helper()
	f := s.lostFile()
	s.want("close", f.Close(), unix.EIO)
	s.await("open_files", 0)
	return f.Name()
}

// syncAs opens a file as a user, and syncs it.
func (s *scene) syncAs(uid int, path string, flags int) error {
	return s.as(uid, func() error {
		f, err := os.OpenFile(path, flags, 0)
		if err != nil {
			return err
		}
		return errors.Join(f.Sync(), f.Close())
	})
}

func (s *scene) wantTaken(uid int, want ...string) {
	s.Helper()
	var got []string
	err := s.as(uid, func() (err error) { got, err = fusefs.TakeLostFiles(s.here); return err })
	if err != nil || !slices.Equal(got, want) {
		s.Fatalf("user %d is told of %q, %v; want %q", uid, got, err, want)
	}
}

func TestLostWritesStayReported(t *testing.T) {
	runScenes(t, map[string]func(*scene){
		"until a flush names them": func(s *scene) {
			part := s.closedLostFile()
			s.restart()
			for _, uid := range []int{bob, alice, 0} {
				s.want("a reader", s.syncAs(uid, part, os.O_RDONLY), unix.EIO)
			}
			s.want("another user's sync", s.syncAs(0, part, os.O_RDWR), unix.EIO)
			s.want("a flush that names nothing", fusefs.Flush(s.here), unix.EIO)
			s.wantTaken(bob)
			s.want("rename", os.Rename(part, s.here+"/result"), unix.EIO)
			s.wantTaken(alice, part)
			s.must(errors.Join(os.Rename(part, s.here+"/result"), fusefs.Flush(s.here)))
		},
		"in a directory": func(s *scene) {
			part := s.closedLostFile()
			s.want("rename", os.Rename(s.here+"/out", s.here+"/result"), unix.EIO)
			s.must(errors.Join(os.Mkdir(s.here+"/a", 0o755), os.Rename(s.here+"/a", s.here+"/b")))
			s.must(os.Truncate(part, 10))
			s.await("unreported_losses", 1)
			s.must(errors.Join(os.Truncate(part, 0), os.Rename(s.here+"/out", s.here+"/result")))
		},
		"until the last name is replaced": func(s *scene) {
			s.must(os.WriteFile(s.here+"/new", nil, 0o644))
			s.open("f", os.O_CREATE|os.O_WRONLY)
			s.must(os.Link(s.here+"/f", s.here+"/alias"))
			s.lose("f")
			s.must(os.Remove(s.here + "/f"))
			s.await("unreported_losses", 1)
			s.must(os.Rename(s.here+"/new", s.here+"/alias"))
			s.await("unreported_losses", 0)
		},
		"until the writer's write fails": func(s *scene) {
			f := s.lostFile()
			_, err := f.WriteString("more")
			s.want("write", err, unix.EIO)
			s.kill() // The descriptor still has its error, but that is no new loss.
			s.must(s.syncAs(bob, f.Name(), os.O_RDONLY))
		},
		"until the writer's next process syncs": func(s *scene) {
			part := s.closedLostFile()
			s.want("sync", s.syncAs(alice, part, os.O_RDWR), unix.EIO)
			s.must(s.syncAs(bob, part, os.O_RDONLY))
		},
		"to each user who has written": func(s *scene) {
			roots := s.open("f", os.O_CREATE|os.O_WRONLY)
			s.must(errors.Join(os.Chmod(s.here, 0o777), roots.Chmod(0o666)))
			var alices *os.File
			s.must(s.as(alice, func() (err error) { alices, err = os.OpenFile(roots.Name(), os.O_WRONLY, 0); return err }))
			s.lose("f")
			s.want("close", alices.Close(), unix.EIO)
			_, err := roots.WriteString("more")
			s.want("write", err, unix.EIO)
			s.wantTaken(bob)
			s.wantTaken(alice, roots.Name())
			s.await("unreported_losses", 0)
		},
		"if the writer's children are killed": func(s *scene) {
			s.must(os.WriteFile(s.here+"/f", nil, 0o644))
			f := s.open("f", os.O_WRONLY)
			child := func() (kill func()) {
				cmd := exec.CommandContext(s.Context(), "sleep", "1000")
				cmd.Stdout = f
				s.must(cmd.Start())
				return func() { _, _ = cmd.Process.Kill(), cmd.Wait() }
			}
			killFirst, killLast := child(), child()
			s.lose("f")
			killFirst()
			s.want("rename before the close", os.Rename(f.Name(), s.here+"/result"), unix.EIO)
			s.want("close", f.Close(), unix.EIO)
			killLast()
			s.want("rename after the close", os.Rename(f.Name(), s.here+"/result"), unix.EIO)
		},
		"only to a flush if the writer was killed": func(s *scene) {
			database := s.locker(s.here)
			s.lose("f")
			database.kill()
			s.await("open_files", 0)
			s.restart()
			s.must(errors.Join(s.syncAs(0, s.here+"/f", os.O_RDONLY), os.Rename(s.here+"/f", s.here+"/old")))
			s.wantTaken(0, s.here+"/old")
		},
	})
}
