package wide

import (
	"cmp"
	"os"
	"testing"
	"time"

	"dfs/client"
	"dfs/internal/dfs"
	"dfs/internal/suite"
)

func TestSnapshotBesideAWriter(t *testing.T) {
	suite.Later(t)
	// Beside a stream that uses the disks of one chunk at a time, the pause takes 150 ms.
	measure(t, hardware{}, map[string]limit{"milliseconds": {most: 150}}, func(c *cluster) figures {
		log, err := c.dial(false).CreateFile(c.ctx, "/log", os.O_RDWR, 0o644, client.CreateOptions{Large: true})
		c.check(err)
		defer log.Close()
		var longest time.Duration
		c.together(2, false, func(cl *client.Client, number int) error {
			if number == 0 {
				return c.put(dfs.GiB+dfs.GiB/2)(cl, number)
			}
			time.Sleep(600 * time.Millisecond)
			taken := make(chan error, 1)
			go func() {
				_, err := c.admin.CreateSnapshot(c.ctx, "/", "now")
				taken <- err
			}()
			for len(taken) == 0 && err == nil {
				began := time.Now()
				_, err = log.WriteAt([]byte("x"), 0)
				longest = max(longest, time.Since(began))
				time.Sleep(5 * time.Millisecond)
			}
			return cmp.Or(<-taken, err)
		})
		return figures{"milliseconds": longest.Seconds() * 1000}
	})
}
