package testcluster

import (
	"context"
	"fmt"
	"path/filepath"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"dfs/internal/dfs"
	"dfs/internal/dfserr"
	"dfs/internal/suite"
	"dfs/internal/vfs/vfstest"
	"dfs/master"
)

// TestMastersDisksFill fills the leader's disk, and then the next leader's. No operation is refused
// until a majority is out of space, and then only those that need more. Finally a follower's disk
// is completely full, and it exits.
func TestMastersDisksFill(t *testing.T) {
	suite.Long(t)
	const tib = 1 << 40
	free := map[string]*atomic.Int64{} // by directory
	for _, dir := range []string{"master", "master-1", "master-2"} {
		free[dir] = new(atomic.Int64)
		free[dir].Store(tib)
	}
	cfg := Config{Chunkservers: 3, Master: func(c *master.Config) {
		mine := free[filepath.Base(c.Dir)]
		c.DiskUsage = func() (int64, int64, error) { return tib, mine.Load(), nil }
	}}
	threeMasters(t, cfg, func(ctx context.Context, t *testing.T, cl *Cluster) {
		c := cl.dial(ctx, t)
		disk := func(i int) *atomic.Int64 { return free[strings.TrimSuffix(fmt.Sprint("master-", i), "-0")] }
		dirs := 0
		grow := func(n int) {
			t.Helper()
			for range n {
				dirs++
				check(t, c.Mkdir(ctx, fmt.Sprint("/d", dirs), 0o755))
				time.Sleep(10 * time.Millisecond)
			}
		}
		time.Sleep(time.Second)
		grow(1)
		first := cl.leader()
		disk(first).Store(100 * dfs.MiB)
		grow(300)
		second := cl.leader()
		if second == first {
			t.Fatal("a master whose disk is nearly full leads on")
		}
		disk(second).Store(100 * dfs.MiB)
		time.Sleep(5 * time.Second)
		if last := cl.leader(); last == first || last == second {
			t.Errorf("master %d leads, those with nearly full disks are %d and %d", last, first, second)
		}
		wantErr(t, "growth while two disks are nearly full", c.Mkdir(ctx, "/more", 0o755), dfserr.ErrNoSpace, "2 of 3 masters")
		check(t, c.Remove(ctx, "/d1"))
		full := 0
		all, err := c.Admin().Masters(ctx)
		check(t, err)
		for _, m := range all {
			if m.Full {
				full++
			}
		}
		if full != 2 {
			t.Errorf("%d masters are shown with nearly full disks", full)
		}

		disk(first).Store(tib)
		time.Sleep(5 * time.Second)
		grow(10)
		disk(second).Store(0)
		select {
		case <-cl.masters[second].running.Failed():
			wantErr(t, "a master on a full disk", cl.masters[second].running.Err(), dfserr.ErrNoSpace)
		case <-time.After(10 * time.Second):
			t.Error("a master on a full disk goes on")
		}
		cl.killMaster(second)
		grow(10)
		wantErr(t, "start on a full disk", cl.startMaster(ctx, second), dfserr.ErrNoSpace)
		disk(second).Store(tib)
		check(t, cl.startMaster(ctx, second))
		time.Sleep(5 * time.Second)
		cl.killMaster(cl.leader())
		grow(10)
	})
}

// TestLeadersDiskFails: a failure of the leader's disk is invisible to the program whose call hits
// it, even if that call opens its session.
func TestLeadersDiskFails(t *testing.T) {
	disks := map[string]*vfstest.Inject{}
	cfg := Config{Chunkservers: 3, Master: func(c *master.Config) {
		disks[c.Listen] = vfstest.NewInject(vfstest.NewMem())
		c.LogFS = disks[c.Listen]
	}}
	threeMasters(t, cfg, func(ctx context.Context, t *testing.T, cl *Cluster) {
		time.Sleep(time.Minute) // until nothing else is written
		disk := disks[cl.Masters()[cl.leader()]]
		disk.FailNthOf(0, func(op vfstest.Op) bool { return op.Kind == vfstest.OpSync }, vfstest.Fault{})
		check(t, cl.dial(ctx, t).Mkdir(ctx, "/d", 0o755))
		if disk.Fired() == 0 {
			t.Error("the disk has not failed")
		}
	})
}
