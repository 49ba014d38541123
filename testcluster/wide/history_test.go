package wide

import (
	"fmt"
	"os"
	"sync"
	"testing"
	"time"

	"dfs/client"
	"dfs/internal/dfs"
	"dfs/internal/suite"
)

// appendFor appends a line to each of some open files once a second, and returns the longest wait.
func (c *cluster) appendFor(files []*client.File, duration time.Duration) (longest time.Duration) {
	var mu sync.Mutex
	var all sync.WaitGroup
	until := time.Now().Add(duration)
	for _, f := range files {
		first := time.Duration(c.rand.Int64N(int64(time.Second)))
		all.Go(func() {
			for time.Sleep(first); time.Now().Before(until); time.Sleep(time.Second) {
				began := time.Now()
				if _, err := f.Write(make([]byte, 100)); err != nil {
					c.t.Error(err)
					return
				}
				mu.Lock()
				longest = max(longest, time.Since(began))
				mu.Unlock()
			}
		})
	}
	all.Wait()
	return longest
}

func TestPausesOfHistory(t *testing.T) {
	suite.Later(t)
	const every, periods = 10 * time.Second, 5
	for _, tc := range []struct{ files, slowdown, taken int }{{100, 1, periods}, {100, 4, periods - 1}, {100, 10, 0}, {1000, 1, 0}} {
		t.Run(fmt.Sprintf("%d files, one disk %d times slower", tc.files, tc.slowdown), func(t *testing.T) {
			run(t, hardware{}, func(c *cluster) {
				writer := c.dial(false)
				var files []*client.File
				for i := range tc.files {
					f, err := writer.OpenFile(c.ctx, fileName(i), os.O_WRONLY|os.O_CREATE, 0o644)
					c.check(err)
					defer f.Close()
					_, err = f.Write(make([]byte, 2*dfs.InlineMax))
					c.check(err)
					files = append(files, f)
				}
				c.disks[0].TakeTime(tc.slowdown)
				c.appendFor(files, every)
				without := c.appendFor(files, every)
				c.check(c.admin.Admin().ScheduleHistory(c.ctx, "/", every, 100))
				with := c.appendFor(files, periods*every)
				taken, _, err := c.admin.AllSnapshots(c.ctx, "/")
				c.check(err)
				t.Logf("the longest append takes %v with %d snapshots in %d periods, and %v without", with, len(taken), periods, without)
				if with > 1500*time.Millisecond || len(taken) < tc.taken {
					t.Errorf("want at most 1.5 s, and at least %d snapshots", tc.taken)
				}
			})
		})
	}
}
