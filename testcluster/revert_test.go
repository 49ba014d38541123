package testcluster

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"testing"
	"time"

	"dfs/client"
	"dfs/internal/suite"
	"dfs/internal/vfs/vfstest"
)

// Tests of revert: the newest replicas are lost, and the administrator decides on the surviving
// ones.

// oldOnly leaves a file with one stale replica, which may or may not still be in the chunk record.
// The other two chunkservers are down. It returns the surviving server.
func oldOnly(ctx context.Context, t *testing.T, cl *Cluster, disks []*vfstest.Mem, onRecord bool) (there int, others []int) {
	t.Helper()
	c := cl.dial(ctx, t)
	write(ctx, t, c, "/f", before, true)
	time.Sleep(2 * time.Minute)
	there = member(ctx, t, cl, "/f", 1)
	cl.kills(ctx, t, there)
	if onRecord {
		image := cloneDisk(t, disks[there])
		cl.starts(ctx, t, there)
		defer func() { disks[there] = image; cl.starts(ctx, t, there) }()
		awaitIdle(t, c, 10*time.Minute)
	} else {
		defer func() { cl.starts(ctx, t, there) }()
	}
	write(ctx, t, c, "/f", now, true)
	time.Sleep(2 * time.Minute)
	for i := range disks {
		if i != there {
			others = append(others, i)
		}
	}
	cl.kills(ctx, t, 0, 1, 2)
	return there, others
}

// broken returns what fsck says of the one file.
func broken(ctx context.Context, t *testing.T, c *client.Client) (found []client.Finding) {
	t.Helper()
	_, err := c.Admin().Fsck(ctx, "/", client.FsckOptions{}, func(f client.Finding) error { found = append(found, f); return nil })
	check(t, err)
	return found
}

// TestRevert: the other two servers never return. The stale bytes are served after the revert, and
// not before.
func TestRevert(t *testing.T) {
	suite.Long(t)
	for _, onRecord := range []bool{true, false} {
		t.Run(fmt.Sprint("on record: ", onRecord), func(t *testing.T) {
			disks, on := disksOf(3, vfstest.NewMem)
			forWeeks(t, Config{Chunkservers: 3, Chunkserver: on}, func(ctx context.Context, t *testing.T, cl *Cluster) {
				there, others := oldOnly(ctx, t, cl, disks, onRecord)
				c := cl.dial(ctx, t)
				time.Sleep(10 * time.Second)
				all, err := c.Admin().RevertFile(ctx, "/f", client.RevertOptions{})
				if !isRefusal(err, "may have newer data, and its last heartbeat was") || len(all) != 1 || all[0].Refusal == "" {
					t.Errorf("others are only away: %+v, %v", all, err)
				}
				time.Sleep(20 * time.Minute)
				found := broken(ctx, t, c)
				if len(found) != 1 || found[0].Problem != "missing" || found[0].Left == nil {
					t.Fatalf("fsck says %+v", found)
				}
				left := found[0].Left.Replicas
				if !found[0].Left.Revertible || left[0].Worth != "old" || left[0].State != "live" || left[1].State != "dead" || time.Since(left[1].HeardAt) < 20*time.Minute {
					t.Fatalf("fsck says that there is %+v", found[0].Left)
				}
				for _, plan := range []bool{true, false} {
					short, cancel := context.WithTimeout(ctx, 30*time.Second)
					if got, err := cl.dial(ctx, t).ReadFile(short, "/f"); err == nil {
						t.Errorf("nobody has ordered it, and %.8q is served", got)
					}
					cancel()
					all, err := c.Admin().RevertFile(ctx, "/f", client.RevertOptions{DryRun: plan})
					if err != nil || len(all) != 1 || all[0].Refusal != "" || all[0].Taken.Server != left[0].Server || all[0].Taken.Worth != "old" {
						t.Fatalf("plan %v: %+v, %v", plan, all, err)
					}
				}
				wantContent(ctx, t, cl.dial(ctx, t), "/f", before)
				if all, err := c.Admin().RevertFile(ctx, "/f", client.RevertOptions{}); err != nil || len(all) > 0 {
					t.Errorf("once more: %+v, %v", all, err)
				}
				for _, i := range others { // new machines
					disks[i] = vfstest.NewMem()
				}
				cl.starts(ctx, t, others...)
				awaitIdle(t, c, 10*time.Minute)
				if found := broken(ctx, t, c); len(found) > 0 {
					t.Errorf("all is well, and fsck says %+v", found)
				}
				keeps(ctx, t, cl, others[0], "/f", before)
				keeps(ctx, t, cl, there, "/f", before)
			})
		})
	}
}

// TestRevertInterrupted: during a revert the master dies, or a chunkserver with the newest bytes
// returns. All replicas then have the old bytes or all have the new ones, and the revert can be
// repeated.
func TestRevertInterrupted(t *testing.T) {
	suite.Long(t)
	for _, after := range []time.Duration{0, 3 * time.Millisecond} {
		for _, back := range []bool{false, true} {
			t.Run(fmt.Sprint(after, " back: ", back), func(t *testing.T) {
				disks, on := disksOf(3, vfstest.NewMem)
				forWeeks(t, Config{Chunkservers: 3, Chunkserver: on}, func(ctx context.Context, t *testing.T, cl *Cluster) {
					_, others := oldOnly(ctx, t, cl, disks, false)
					time.Sleep(20 * time.Minute)
					c := cl.dial(ctx, t)
					done := make(chan error, 1)
					go func() {
						_, err := c.Admin().RevertFile(ctx, "/f", client.RevertOptions{})
						done <- unlessRefused(err)
					}()
					time.Sleep(after)
					if back {
						cl.starts(ctx, t, others...)
					} else {
						check(t, errors.Join(cl.KillMaster(ctx), cl.StartMaster(ctx)))
					}
					check(t, <-done)
					time.Sleep(2 * time.Minute)
					_, err := c.Admin().RevertFile(ctx, "/f", client.RevertOptions{})
					check(t, unlessRefused(err))
					got, err := cl.dial(ctx, t).ReadFile(ctx, "/f")
					check(t, err)
					if !bytes.Equal(got, before) && (!back || !bytes.Equal(got, now)) {
						t.Fatalf("%d bytes, %.8q", len(got), got)
					}
					if !back {
						cl.starts(ctx, t, others...)
					}
					awaitIdle(t, c, 10*time.Minute)
					keeps(ctx, t, cl, others[0], "/f", got)
				})
			})
		}
	}
}
