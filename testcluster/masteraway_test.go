package testcluster

import (
	"context"
	"fmt"
	"os"
	"testing"
	"time"

	"dfs/client"
	"dfs/internal/dfs"
	"dfs/internal/suite"
)

// TestMasterAway has programs write and read open files during a master restart or failover. They
// are barely delayed.
func TestMasterAway(t *testing.T) {
	suite.Long(t)
	for _, masters := range []int{1, 3} {
		for _, away := range []time.Duration{0, time.Second} {
			t.Run(fmt.Sprintf("%d masters, away for %v", masters, away), func(t *testing.T) {
				forWeeks(t, Config{Chunkservers: 3, MasterCount: masters}, func(ctx context.Context, t *testing.T, cl *Cluster) {
					c := cl.dial(ctx, t)
					write := cl.pausesOf(ctx, t, c, "/written", func(f *client.File) error {
						_, err := f.WriteAt(now[:4*dfs.KiB], 0)
						return err
					})
					read := cl.pausesOf(ctx, t, c, "/read", func(f *client.File) error {
						_, err := f.ReadAt(make([]byte, 4*dfs.KiB), 0)
						return err
					})
					time.Sleep(3 * time.Second)
					leads := cl.leader()
					cl.killMaster(leads)
					time.Sleep(away)
					check(t, cl.startMaster(ctx, leads))
					time.Sleep(5 * time.Second)
					w, r := write(), read()
					t.Logf("longest write %v, read %v", w, r)
					limit := 300 * time.Millisecond
					if masters == 1 && away > 0 { // the outage outlasts the cached chunk locations
						limit = time.Second
					}
					if w > 300*time.Millisecond || r > limit {
						t.Errorf("more than 300ms, %v", limit)
					}
				})
			})
		}
	}
}

// pausesOf repeats an operation on an open file until the returned function is called, which
// returns the highest latency.
func (cl *Cluster) pausesOf(ctx context.Context, t *testing.T, c *client.Client, path string, do func(f *client.File) error) (end func() time.Duration) {
	t.Helper()
	mustWriteFile(ctx, t, c, path, now)
	f, err := c.OpenFile(ctx, path, os.O_RDWR, 0)
	check(t, err)
	over, ended := make(chan struct{}), make(chan error, 1)
	longest := time.Duration(0)
	go func() {
		for {
			began := time.Now()
			if err := do(f); err != nil {
				ended <- err
				return
			}
			longest = max(longest, time.Since(began))
			select {
			case <-over:
				ended <- f.Close()
				return
			case <-time.After(5 * time.Millisecond):
			}
		}
	}()
	return func() time.Duration {
		close(over)
		check(t, <-ended)
		return longest
	}
}
