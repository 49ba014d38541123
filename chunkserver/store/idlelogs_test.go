package store

import (
	"bytes"
	"math/rand/v2"
	"testing"

	"dfs/internal/dfs"
	"dfs/internal/dfserr"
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
				s.IndexIdle()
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
			s.IndexIdle()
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
