package fusefs_test

import (
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"dfs/internal/suite"
)

// scene is a mount whose workers a test replaces at chosen moments, and an ordinary second mount.
type scene struct {
	*testing.T
	mount       string
	here, there string // the test's directory on the two mounts
	guard       *part
	traps       string
}

func newScene(t *testing.T, other string, options ...string) *scene {
	t.Helper()
	s := &scene{T: t, mount: mountPoint(t), traps: t.TempDir()}
	var err error
	s.guard, err = start(roleGuarded, append([]string{s.mount, masters(t), "dirsync", "traps=" + s.traps}, options...)...)
	must(t, err)
	t.Cleanup(func() { s.guard.stop() })
	s.there = freshDir(t, other)
	s.here = filepath.Join(s.mount, filepath.Base(s.there))
	return s
}

// runScenes runs cases side by side, each on a mount of its own, because they mostly wait for
// cached names to expire.
func runScenes(t *testing.T, cases map[string]func(*scene), options ...string) {
	suite.Long(t)
	if !slices.Contains(options, "no_resend") {
		suite.Need(t, "Linux 6.9")
	}
	other, _ := mountCluster(t)
	var all sync.WaitGroup
	for name, run := range cases {
		all.Go(func() { t.Run(name, func(t *testing.T) { run(newScene(t, other, options...)) }) })
	}
	all.Wait()
}

func (s *scene) must(err error) {
	s.Helper()
	must(s.T, err)
}

func (s *scene) want(what string, err, want error) {
	s.Helper()
	if !errors.Is(err, want) {
		s.Fatalf("%s: %v, want %v", what, err, want)
	}
}

// trap sets n traps of fusefs.Traps, and fails the test at its end unless all have sprung.
func (s *scene) trap(name string, n int) {
	for i := range n {
		s.must(os.WriteFile(filepath.Join(s.traps, fmt.Sprint(name, ".", i)), nil, 0o600))
	}
	s.Cleanup(func() {
		if err := s.sprung(); err != nil {
			s.Error(err)
		}
	})
}

func (s *scene) sprung() error {
	if left, err := os.ReadDir(s.traps); err != nil || len(left) > 0 {
		return errors.Join(err, fmt.Errorf("these traps have not sprung: %v", left))
	}
	return nil
}

func (s *scene) restart() {
	s.Helper()
	s.must(s.guard.command("restart", 0))
}

func (s *scene) workerPID() int { return virtualValue(s, s.mount, "config", "pid = ") }

func (s *scene) kill() {
	pid := s.workerPID()
	s.must(unix.Kill(pid, unix.SIGKILL))
	eventually(s.T, "the worker has ended", func() error { return ended(pid) })
}

// await waits until a metric has a value.
func (s *scene) await(name string, want int) {
	s.Helper()
	eventually(s.T, name, func() error {
		if got := metric(s, s.mount, name); got != want {
			return fmt.Errorf("it is %d, want %d", got, want)
		}
		return nil
	})
}

// awaitRunning waits until n requests are running, besides the one that asks.
func (s *scene) awaitRunning(n int) {
	s.Helper()
	s.await("requests_in_flight", n+1)
}

// wantNames checks the test's directory through both mounts.
func (s *scene) wantNames(want ...string) {
	s.Helper()
	for _, dir := range []string{s.here, s.there} {
		entries, err := os.ReadDir(dir)
		s.must(err)
		if !slices.EqualFunc(entries, want, func(e os.DirEntry, name string) bool { return e.Name() == name }) {
			s.Errorf("%s has %v, want %v", dir, entries, want)
		}
	}
}

func (s *scene) open(name string, flags int) *os.File {
	s.Helper()
	f, err := os.OpenFile(filepath.Join(s.here, name), flags, 0o644)
	s.must(err)
	s.Cleanup(func() { f.Close() })
	return f
}

// locker returns a program that has the file "f" of a directory open.
func (s *scene) locker(dir string) *locker {
	l := lockerWith(s.T)
	l.do("ok", "open f %s/f rw", dir)
	return l
}

// A change that a dead worker had begun fails, whether or not it has taken effect, and is never
// made twice. One that it had only read is made.
func TestChangeDuringCrash(t *testing.T) {
	cases := map[string]func(*scene){}
	for _, c := range []struct {
		step string
		err  error
		made bool
	}{{"read", nil, true}, {"begun", unix.EIO, false}, {"reply", unix.EIO, true}} {
		either := func(before, after string) string { return map[bool]string{false: before, true: after}[c.made] }
		cases["append, "+c.step] = func(s *scene) {
			f := s.open("log", os.O_CREATE|os.O_RDWR|os.O_APPEND)
			s.trap("write."+c.step, 1)
			_, err := f.WriteString("first ")
			s.want("write", err, c.err)
			_, err = f.WriteString("second")
			s.must(err)
			for _, f := range []io.Reader{io.NewSectionReader(f, 0, 100), s.open("log", os.O_RDONLY)} {
				if got, err := io.ReadAll(f); err != nil || string(got) != either("second", "first second") {
					s.Errorf("the file has %q, %v", got, err)
				}
			}
		}
		cases["exchange, "+c.step] = func(s *scene) { // A second exchange would succeed, and undo the first.
			s.must(errors.Join(os.Symlink("was a", s.here+"/a"), os.Symlink("was b", s.here+"/b")))
			s.trap("rename."+c.step, 1)
			s.want("rename", unix.Renameat2(unix.AT_FDCWD, s.here+"/a", unix.AT_FDCWD, s.here+"/b", unix.RENAME_EXCHANGE), c.err)
			for _, dir := range []string{s.here, s.there} {
				if got, err := os.Readlink(dir + "/a"); err != nil || got != either("was a", "was b") {
					s.Errorf("%s/a %s, %v", dir, got, err)
				}
			}
		}
		cases["mkdir, "+c.step] = func(s *scene) {
			s.trap("mkdir."+c.step, 1)
			s.want("mkdir", unix.Mkdir(s.here+"/d", 0o755), c.err)
			s.wantNames(strings.Fields(either("", "d"))...)
		}
	}
	runScenes(t, cases)
}

// The kernel never releases a handle of which it has not heard.
func TestOpenDuringCrash(t *testing.T) {
	runScenes(t, map[string]func(*scene){
		"open": func(s *scene) {
			s.must(os.WriteFile(s.there+"/f", []byte("text"), 0o644))
			s.trap("open.reply", 1)
			f := s.open("f", os.O_RDWR)
			s.await("open_files", 1)
			s.must(f.Close())
			s.await("open_files", 0)
			s.restart() // A record that was left behind would become a handle again.
			s.await("open_files", 0)
		},
		"create": func(s *scene) {
			s.trap("create.reply", 1)
			_, err := os.Create(s.here + "/f")
			s.want("create", err, unix.EIO)
			s.await("open_files", 0)
			s.restart()
			s.await("open_files", 0)
			s.wantNames("f")
		},
	})
}

func TestCloseDuringCrash(t *testing.T) {
	cases := map[string]func(*scene){
		// The process does not wait for the reply to its FLUSH, so the kernel resends none.
		"a killed process shares its descriptor": func(s *scene) {
			holder, rival := lockerWith(s.T, s.open("f", os.O_CREATE|os.O_RDWR)), s.locker(s.there)
			holder.do("ok", "set inherited w 0 0")
			s.trap("flush.stalled", 1)
			holder.kill()
			s.kill()
			rival.soon("ok", "set f w 0 0")
		},
		"the successor has no access at first": func(s *scene) {
			holder, rival := lockerWith(s.T, s.open("f", os.O_CREATE|os.O_RDWR)), s.locker(s.there)
			holder.do("ok", "open f %s/f rw", s.here)
			holder.do("ok", "flock f ex nb")
			holder.do("ok", "set inherited w 0 0")
			s.must(os.WriteFile(s.traps+"/denied", nil, 0o600))
			s.kill()
			holder.do("error EACCES", "close f")
			holder.do("error EACCES", "close inherited")
			s.must(os.Remove(s.traps + "/denied"))
			rival.soon("ok", "flock f ex nb")
			rival.soon("ok", "set f w 0 0")
		},
	}
	for _, c := range []struct {
		trap   string
		deaths int
		closed string
	}{
		{"release.read", 1, "ok"},
		{"release.unlock", 1, "ok"},
		{"release.reply", 1, "ok"},
		{"release.begun", 3, "ok"},
		{"flush.read", 1, "ok"},
		{"flush.unlock", 1, "ok"},
		{"flush.begun", 3, "error EIO"},
	} {
		cases[c.trap] = func(s *scene) {
			// A RELEASE ends flock locks and those of the open file. A FLUSH ends those of the
			// process, and no RELEASE follows while a duplicate is open. The test itself must not
			// have the file open: each program that another case starts would close it, and spring
			// a trap.
			holder, rival := s.locker(s.here), s.locker(s.there)
			locks := []string{"flock f ex nb", "ofd f w 0 0"}
			if strings.HasPrefix(c.trap, "flush") {
				holder.do("ok", "dup f duplicate")
				locks = []string{"set f w 0 0"}
			}
			for _, lock := range locks {
				holder.do("ok", "%s", lock)
				rival.do("error EAGAIN", "%s", lock)
			}
			s.trap(c.trap, c.deaths)
			holder.do(c.closed, "close f")
			s.await("recoveries_total", c.deaths)
			for _, lock := range locks {
				rival.soon("ok", "%s", lock)
			}
		}
	}
	runScenes(t, cases)
}

// The kernel resends requests in no particular order, so a lock may overtake the close before it.
func TestLockAfterCloseDuringCrash(t *testing.T) {
	runScenes(t, map[string]func(*scene){"flock": func(s *scene) {
		const files = 40
		s.trap("release.held", files)
		results := make(chan error, files)
		for i := range files {
			closed, next := s.open(fmt.Sprint(i), os.O_CREATE|os.O_RDWR), int(s.open(fmt.Sprint(i), os.O_RDWR).Fd())
			s.must(errors.Join(unix.Flock(int(closed.Fd()), unix.LOCK_EX), closed.Close()))
			go func() { results <- unix.Flock(next, unix.LOCK_EX|unix.LOCK_NB) }()
		}
		s.awaitRunning(2 * files) // Each has its RELEASE and its lock request.
		s.kill()
		for range files {
			if err := <-results; err != nil {
				s.Error("flock after the holder's close:", err)
			}
		}
	}})
}

func TestWhatSurvivesWorkers(t *testing.T) {
	runScenes(t, map[string]func(*scene){
		"a request that kills every worker": func(s *scene) {
			s.trap("listxattr.reply", 3)
			_, err := unix.Listxattr(s.here, nil)
			s.want("the request", err, unix.EIO)
			s.await("recoveries_total", 3)
			_, err = unix.Listxattr(s.here, nil)
			s.must(err)
		},
		"a wait for a lock": func(s *scene) {
			holder, waiter := s.locker(s.there), s.locker(s.here)
			holder.do("ok", "flock f ex nb")
			waiter.block("flock f ex")
			for _, replace := range []func(){s.restart, s.kill, s.kill, s.kill} {
				s.awaitRunning(1)
				replace()
			}
			s.awaitRunning(1)
			holder.do("ok", "close f")
			if got := waiter.answer(); got != "ok" {
				s.Error("the wait has ended with", got)
			}
		},
		"a text that is partly read": func(s *scene) { // It used to end early, without an error.
			f := s.open("../.dfs/stats", os.O_RDONLY)
			_, err := f.Read(make([]byte, 10))
			s.must(err)
			s.restart()
			_, err = io.ReadAll(f)
			s.want("reading the rest", err, unix.ESTALE)
			if text, err := io.ReadAll(io.NewSectionReader(f, 0, 1<<20)); err != nil || !strings.Contains(string(text), "restarts_total 1") {
				s.Errorf("from its start, the text is %q, %v", text, err)
			}
		},
		"a removed directory": func(s *scene) {
			s.must(os.Mkdir(s.here+"/d", 0o751))
			fd := int(s.open("d", os.O_RDONLY).Fd())
			s.must(os.Remove(s.here + "/d"))
			var before, after unix.Stat_t
			s.must(unix.Fstat(fd, &before))
			for _, replace := range []func(){s.restart, s.kill} {
				replace()
				s.must(unix.Fstat(fd, &after))
				if after.Ctim = before.Ctim; after != before { // The mount keeps the ctime from before the removal.
					s.Errorf("it was %+v, and is %+v", before, after)
				}
				s.want("mkdir in it", unix.Mkdirat(fd, "sub", 0o755), unix.ENOENT)
			}
		},
		"a stand-in": func(s *scene) {
			s.must(errors.Join(os.MkdirAll(s.here+"/new/job/a", 0o755), os.Mkdir(s.here+"/run", 0o755)))
			s.open("new/job/a", os.O_RDONLY)
			s.must(os.Rename(s.there+"/new/job", s.there+"/run/job"))
			s.trap("stand-in-rename.read", 1)
			s.must(unix.Rename(s.here+"/run/job/a", s.here+"/run/job/b"))
			s.must(unix.Access(s.there+"/run/job/b", unix.F_OK))
			if metric(s, s.mount, `op_errors_total{op="rename"}`) > 0 { // The kernel hides one ESTALE by a retry.
				s.Error("the successor did not know the stand-in")
			}
		},
		// The successor did not know where the kernel has the directory, and the rename got ESTALE.
		"the parent of a directory that another mount moves": func(s *scene) {
			s.must(errors.Join(os.MkdirAll(s.here+"/new/job", 0o755), os.Mkdir(s.here+"/run", 0o755)))
			s.open("new/job", os.O_RDONLY)
			s.restart()
			s.must(os.Rename(s.there+"/new/job", s.there+"/run/job"))
			s.must(unix.Rename(s.here+"/run/job", s.here+"/done"))
			s.wantNames("done", "new", "run")
		},
		"a pause that is called off": func(s *scene) {
			s.must(os.MkdirAll(s.here+"/a/b", 0o755))
			holder, rival, pid := s.locker(s.here), s.locker(s.there), s.workerPID()
			holder.do("ok", "flock f ex nb")
			s.trap("pause.off", 1)
			if err := s.guard.command("restart", 0); err == nil || !strings.Contains(err.Error(), "called off") || s.workerPID() != pid {
				s.Fatalf("the restart: %v", err)
			}
			holder.do("ok", "write f text")
			rival.do("text text", "read f")
			rival.do("error EAGAIN", "flock f ex nb")
			keeps(s.T, s.mount, s.here+"/a/b", 0)
			s.kill()
			s.await("recoveries_total", 1) // The state file no longer says that nothing can be lost.
		},
	})
}

func TestKernelThatCannotResend(t *testing.T) {
	runScenes(t, map[string]func(*scene){
		"a lock wait prevents a restart": func(s *scene) {
			s.restart() // The first worker still knows better.
			holder, waiter, pid := s.locker(s.here), s.locker(s.here), s.workerPID()
			holder.do("ok", "flock f ex nb")
			waiter.block("flock f ex")
			s.awaitRunning(1)
			s.trap("pause.brief", 1)
			if err := s.guard.command("restart", 0); err == nil || !strings.Contains(err.Error(), "waiting for a lock") || s.workerPID() != pid {
				s.Fatalf("the restart: %v", err)
			}
			holder.do("ok", "close f")
			if got := waiter.answer(); got != "ok" {
				s.Error("the wait has ended with", got)
			}
			waiter.do("ok", "write f text")
			s.restart()
			waiter.do("text text", "read f")
			s.locker(s.there).do("error EAGAIN", "flock f ex nb")
			s.await("restarts_total", 2)
		},
		"a crash ends the mount": func(s *scene) {
			s.trap("mkdir.read", 1)
			if err := unix.Mkdir(s.here+"/d", 0o755); !errors.Is(err, unix.ECONNABORTED) && !errors.Is(err, unix.ENOTCONN) {
				s.Errorf("the request that was running: %v", err)
			}
			if err := s.guard.command("result", 0); err == nil || !strings.Contains(err.Error(), "recovery requires Linux 6.9") {
				s.Errorf("the guard has ended with: %v", err)
			}
			s.want("stat", unix.Stat(s.here, new(unix.Stat_t)), unix.ENOTCONN)
		},
	}, "no_resend")
}

func TestPosixUnderRestarts(t *testing.T)        { underRestarts(t, TestPosix) }
func TestExerciseUnderRestarts(t *testing.T)     { underRestarts(t, TestExercise) }
func TestDifferentialUnderRestarts(t *testing.T) { underRestarts(t, TestDifferential) }

func underRestarts(t *testing.T, test func(*testing.T)) {
	suite.Soak(t)
	suite.Need(t, "Linux 6.9")
	restartMounts(t, 2*time.Second)
	test(t)
}

// TestRestartsUnderLoad is a short form of the tests above.
func TestRestartsUnderLoad(t *testing.T) {
	suite.Long(t)
	suite.Need(t, "Linux 6.9")
	restartMounts(t, 500*time.Millisecond)
	d := newDifferential(t)
	must(t, os.Mkdir(d.mounts[0]+"/exercise", 0o755))
	e := newExerciser(t, 200_000, d.mounts[0]+"/exercise/f", d.mounts[1]+"/exercise/f")
	// Each step takes turns with a call of the differential test, whose files stay open meanwhile.
	for seed := uint64(1); metric(t, d.mounts[0], "restarts_total") < 4 && !t.Failed(); seed++ {
		next := newGenerator(t, seed).next
		if made, difference := d.run(func(local *side) *call {
			e.step(e.rng.IntN(2))
			return next(local)
		}, nameLimitOf(seed)); difference != "" {
			t.Errorf("sequence %d differs from ext4 after these calls:\n%s%s", seed, describe(made), difference)
		}
		if seed == 1000 {
			t.Fatal("the mount is not being restarted")
		}
	}
	e.finish()
}
