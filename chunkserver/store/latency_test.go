package store

import (
	"context"
	"io/fs"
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
