package store

import (
	"bytes"
	"math/rand/v2"
	"testing"

	"dfs/internal/dfs"
	"dfs/internal/dfserr"
	"dfs/internal/vfs"
	"dfs/internal/vfs/vfstest"
)

func TestWhichLogsAreIndexed(t *testing.T) {
	for name, tc := range map[string]struct {
		between func(t *testing.T, r *Replica, check int)
		closed  bool
	}{
		"read":    {func(t *testing.T, r *Replica, _ int) { readAll(t, r) }, true},
		"written": {func(t *testing.T, r *Replica, _ int) { must(t, r.SetCommitted(next(t, r, write(0, fill(1, 1))))) }, false},
		"corrupt": {func(_ *testing.T, r *Replica, _ int) { r.open.markCorrupt(r.open.log, dfserr.ErrCorrupt, false) }, false},
		"uncommitted": {func(t *testing.T, r *Replica, check int) {
			if check == 0 {
				next(t, r, write(0, fill(1, 1)))
			}
		}, false},
		"full disk": {func(_ *testing.T, r *Replica, _ int) { r.disk.FS.(*vfstest.Mem).SetCapacity(1) }, false},
		"in use": {func(t *testing.T, r *Replica, _ int) {
			_, err := r.acquire()
			must(t, err)
			t.Cleanup(r.release)
		}, false},
	} {
		t.Run(name, func(t *testing.T) {
			s := openStore(t, formatted(t, vfstest.NewMem()), testOptions())
			r := streamed(t, s, testChunk, 1000, 1000)
			for check := range idleChecks + 1 {
				tc.between(t, r, check)
				s.IndexIdle("/disk")
			}
			if closed := r.open == nil; closed != tc.closed || closed != (len(s.open) == 0) {
				t.Errorf("the log is closed: %v, and %d are listed as open", closed, len(s.open))
			}
		})
	}
}

// A power failure keeps what an indexed log had, even if a later write has replaced the footer.
func TestPowerFailsAfterIndexing(t *testing.T) {
	for seed := range uint64(40) {
		disk, data := formatted(t, vfstest.NewCrashable()), fill(1, 20*dfs.KiB)
		s := openStore(t, disk, testOptions())
		r, err := s.Create(testChunk, 1)
		must(t, err)
		must(t, r.SetCommitted(next(t, r, write(0, data))))
		for range idleChecks + 1 {
			s.IndexIdle("/disk")
		}
		if seed%2 == 1 {
			next(t, r, write(int64(len(data)), data))
		}
		s.Kill()
		r = replica(t, openStore(t, disk.Crash(rand.New(rand.NewPCG(seed, 1))), testOptions()), testChunk)
		if state(t, r).Corrupt || !bytes.HasPrefix(readAll(t, r), data) {
			t.Fatalf("seed %d: the log has lost data: %+v", seed, state(t, r))
		}
	}
}

// One disk that hung kept the logs of all others from getting their footers.
func TestIndexingTouchesOneDisk(t *testing.T) {
	disks := []Disk{{Name: "a", FS: formatted(t, vfstest.NewMem())}, {Name: "b", FS: formatted(t, vfstest.NewMem())}}
	s, err := Open(t.Context(), disks, testOptions())
	must(t, err)
	defer s.Kill()
	a, b := streamed(t, s, 1, 1000, 1000), streamed(t, s, 2, 1000, 1000)
	for range idleChecks + 1 {
		s.IndexIdle(a.Disk())
		s.IndexIdle("unreadable")
	}
	if a.open != nil || b.open == nil {
		t.Errorf("the log on %s is open: %v; the one on %s: %v", a.Disk(), a.open != nil, b.Disk(), b.open != nil)
	}
}

// A call may acquire a log while the store syncs it in order to close it.
func TestLogStaysOpenForALateUser(t *testing.T) {
	s := openStore(t, formatted(t, vfstest.NewMem()), testOptions())
	r := streamed(t, s, testChunk, 1000, 1000)
	victims := s.takeUnused([]*Replica{r})
	o, err := r.acquire()
	s.closeVictims(victims)
	must(t, err)
	defer r.release()
	if err := o.checkIntact(); err != nil || len(s.open) != 1 {
		t.Errorf("%d logs are listed as open, and the user gets: %v", len(s.open), err)
	}
}

// A failed disk may not return a log's index again, and must not be written.
func TestFailedDiskGetsNoHousekeeping(t *testing.T) {
	in := vfstest.NewInject(formatted(t, vfstest.NewMem()))
	s := openStore(t, in, testOptions())
	r := streamed(t, s, testChunk, 1000, 1000)
	_ = r.disk.markFailed("write", vfs.ErrIO)
	in.Record()
	for range idleChecks + 1 {
		s.IndexIdle("/disk")
	}
	must(t, s.SaveScrubPosition("/disk", ScrubPosition{After: testChunk}))
	if written := in.LogText(); written != "" || r.open == nil {
		t.Errorf("the log is open: %v; the disk has got: %q", r.open != nil, written)
	}
}
