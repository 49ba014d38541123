package store

import (
	"context"
	"io/fs"
	"slices"
	"sync/atomic"
	"testing"
	"time"

	"dfs/internal/bubble"
	"dfs/internal/dfs"
	"dfs/internal/dfserr"
	"dfs/internal/vfs"
	"dfs/internal/vfs/vfstest"
)

// slow takes a while to open a file.
type slow struct {
	vfs.FS
	takes atomic.Int64
}

func (s *slow) OpenFile(name string, flag int, perm fs.FileMode) (vfs.File, error) {
	time.Sleep(time.Duration(s.takes.Load()))
	return s.FS.OpenFile(name, flag, perm)
}

// TestSlowDiskIsAvoided: new replicas go to the fast disk while it has space, also when the slow
// one hangs. One slow probe does not make a slow disk.
func TestSlowDiskIsAvoided(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		first, second := vfstest.NewMem(), vfstest.NewMem()
		first.SetCapacity(dfs.GiB)
		second.SetCapacity(dfs.GiB / 2)
		lazy := &slow{FS: formatted(t, first)}
		other := Disk{Name: "/2", FS: second}
		must(t, Format(other, Identity{testCluster, testServer, 2}))
		s, err := Open(context.Background(), []Disk{{Name: "/1", FS: lazy}, other}, testOptions())
		must(t, err)
		defer s.Kill()
		// timed passes some intervals, and returns where a new replica would go.
		timed := func(n int, takes time.Duration) string {
			t.Helper()
			lazy.takes.Store(int64(takes))
			for range n {
				s.ProbeDisks()
				time.Sleep(10 * time.Second)
			}
			d, err := s.pickDisk(1)
			must(t, err)
			return d.Name
		}
		for _, c := range []struct {
			n     int
			takes time.Duration
			want  string
		}{{5, 0, "/1"}, {1, 5 * time.Second, "/1"}, {3, 5 * time.Second, "/2"}, {5, 0, "/1"}, {5, time.Minute, "/2"}} {
			if got := timed(c.n, c.takes); got != c.want {
				t.Errorf("after %d times %v: %s, want %s; %v", c.n, c.takes, got, c.want, s.Usage())
			}
		}
		second.SetCapacity(dfs.MiB)
		if got := timed(0, 0); got != "/1" {
			t.Errorf("a full disk is preferred to a slow one")
		}
	})
}

// TestProbeFindsBrokenDisk: an unused disk that cannot write is marked as failed.
func TestProbeFindsBrokenDisk(t *testing.T) {
	in := vfstest.NewInject(formatted(t, vfstest.NewMem()))
	s := openStore(t, in, testOptions())
	in.FailNthOf(0, func(op vfstest.Op) bool { return op.Kind == vfstest.OpSync }, vfstest.Fault{})
	s.ProbeDisks()
	s.wg.Wait()
	wantErr(t, s.Usage()[0].Failed, dfserr.ErrDiskFailed)
	s.Kill()
}

// loaded is a device that completes some work between any two calls of Load.
type loaded struct {
	vfs.FS
	step, sum vfs.Load
}

func (l *loaded) Load() (vfs.Load, bool) {
	l.sum = vfs.Load{Requests: l.sum.Requests + l.step.Requests, Bytes: l.sum.Bytes + l.step.Bytes}
	return l.sum, l.step != vfs.Load{}
}

func TestDegradedDisk(t *testing.T) {
	const ms = time.Millisecond
	idle, seeks := vfs.Load{Requests: 2}, vfs.Load{Requests: 1000}
	for name, tc := range map[string]struct {
		past, now time.Duration
		load      vfs.Load
		want      bool
	}{
		"ten times slower":        {15 * ms, 150 * ms, idle, true},
		"still fast":              {ms, 90 * ms, idle, false},
		"always slow":             {150 * ms, 150 * ms, idle, true},
		"always very slow":        {1000 * ms, 1000 * ms, idle, true},
		"seeking":                 {15 * ms, 3000 * ms, seeks, false},
		"streaming":               {15 * ms, 3000 * ms, vfs.Load{Requests: 2, Bytes: 300e6}, false},
		"swamped":                 {15 * ms, slowProbe, seeks, true},
		"unknown load":            {15 * ms, 900 * ms, vfs.Load{}, false},
		"unknown load, very slow": {15 * ms, 1000 * ms, vfs.Load{}, true},
	} {
		bubble.Test(t, func(t *testing.T) {
			var l latencies
			device := &loaded{step: tc.load}
			for i, took := range append([]time.Duration{tc.past}, slices.Repeat([]time.Duration{tc.now}, 20)...) {
				l.begin(device)
				time.Sleep(took)
				if l.end(device); i < 2 && l.degraded() {
					t.Errorf("%s: degraded after %d probes", name, i+1)
				}
			}
			if l.degraded() != tc.want {
				t.Errorf("%s: degraded is %v", name, !tc.want)
			}
		})
	}
}
