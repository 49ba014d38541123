package failslow

import (
	"fmt"
	"testing"
	"time"

	"dfs/internal/dfs"
	"dfs/internal/suite"
)

// flood starts one client that does the work in many threads.
func (c *cluster) flood(threads int, w work) {
	cl, _ := c.dial()
	l := c.start(0, w)
	for id := range threads {
		step := w(cl, 1000+id)
		l.wg.Go(func() {
			for n := 0; !l.stopped.Load(); n++ {
				if err := step(n); err != nil {
					c.t.Errorf("step %d of the flood: %v", n, err)
					return
				}
			}
		})
	}
}

func TestReadsBesideAFlood(t *testing.T) {
	suite.Later(t)
	// With one replica, the clients cannot escape to a disk that the flood has left.
	for _, replicas := range []int{3, 1} {
		run(t, hardware{servers: replicas + 2}, func(c *cluster) {
			data := randomBytes(dfs.MiB)
			paths := c.writeFiles("/data", 20, data)
			for _, path := range paths {
				check(t, c.admin.SetReplication(c.ctx, path, replicas))
			}
			time.Sleep(30 * time.Second) // the surplus replicas go
			reads := c.randomReads(paths, data, 4*dfs.KiB)
			l := c.start(2, reads)
			time.Sleep(3 * time.Second)
			healthy := l.rate(3 * time.Second)
			c.flood(64, reads)
			time.Sleep(5 * time.Second) // a whole minute would cost too many reads
			kept := l.rate(8*time.Second) / healthy
			t.Attr(fmt.Sprint("kept-", replicas), fmt.Sprint(kept)) // for bench/report
			if t.Logf("the clients keep %.0f %% of %.1f steps per second", 100*kept, healthy); !(kept >= 0.2) {
				t.Error("want at least 20 %")
			}
		})
	}
}
