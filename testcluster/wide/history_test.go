package wide

import (
	"os"
	"sync"
	"testing"
	"time"

	"dfs/client"
	"dfs/internal/dfs"
	"dfs/internal/suite"
)

// steadyWriter writes the same amount to a file at fixed intervals.
type steadyWriter struct {
	file  *client.File
	data  []byte
	every time.Duration
}

// steadyWriters opens files on a new client.
func (c *cluster) steadyWriters(files, size int, every time.Duration) (writers []steadyWriter) {
	cl, data := c.dial(false), make([]byte, size)
	for range files {
		f, err := cl.OpenFile(c.ctx, fileName(c.rand.Int()), os.O_WRONLY|os.O_CREATE, 0o644)
		c.check(err)
		_, err = f.Write(make([]byte, 2*dfs.InlineMax))
		c.check(err)
		writers = append(writers, steadyWriter{f, data, every})
	}
	return writers
}

// writeFor runs writers, and returns the longest time that a write has taken.
func (c *cluster) writeFor(writers []steadyWriter, duration time.Duration) (longest time.Duration) {
	var mu sync.Mutex
	var all sync.WaitGroup
	start := time.Now()
	for _, w := range writers {
		first := time.Duration(c.rand.Int64N(int64(w.every)))
		all.Go(func() {
			for due := first; due < duration && time.Since(start) < duration; due += w.every {
				time.Sleep(time.Until(start.Add(due)))
				began := time.Now()
				if _, err := w.file.Write(w.data); err != nil {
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
	time.Sleep(time.Until(start.Add(duration)))
	return longest
}

// busyCase is a load under which the leader takes history.
type busyCase struct {
	name     string
	files    int
	interval time.Duration // between the appends to each file
	streams  int           // of 50 MB/s
	slowdown int           // of one disk
	taken    int
}

// run checks that enough snapshots are taken, and that no write takes longer than limit. A rule
// tries once in each of these short periods. With periods of ten minutes it tries 20 times.
func (tc busyCase) run(t *testing.T, limit time.Duration) {
	const every, periods = 5 * time.Second, 10
	run(t, hardware{masters: 3}, func(c *cluster) {
		writers := c.steadyWriters(tc.files, 100, tc.interval)
		for range tc.streams {
			writers = append(writers, c.steadyWriters(1, dfs.MiB, 20*time.Millisecond)...)
		}
		c.disks[0].TakeTime(tc.slowdown)
		without := c.writeFor(writers, 2*every)
		c.check(c.admin.Admin().ScheduleHistory(c.ctx, "/", every, 100))
		with := c.writeFor(writers, periods*every)
		taken, _, err := c.admin.AllSnapshots(c.ctx, "/")
		c.check(err)
		t.Logf("the longest write takes %v with %d snapshots in %d periods, and %v without", with, len(taken), periods, without)
		if with > limit || len(taken) < tc.taken {
			t.Errorf("want at most %v, and at least %d snapshots", limit, tc.taken)
		}
		for _, w := range writers {
			c.check(w.file.Close())
		}
	})
}

func TestPausesOfHistory(t *testing.T) {
	suite.Later(t)
	for _, tc := range []busyCase{
		{"100 busy files", 100, time.Second, 0, 1, 9},
		{"a slow disk", 100, time.Second, 0, 4, 9},
		{"a very slow disk", 100, time.Second, 0, 10, 0},
		{"streams and 1000 open files", 1000, 10 * time.Second, 3, 1, 9},
		{"streams and a slow disk", 100, 10 * time.Second, 3, 4, 9},
	} {
		t.Run(tc.name, func(t *testing.T) { tc.run(t, 1500*time.Millisecond) })
	}
}

// The first attempt must sync all the new files. That takes several periods, in which writes wait
// for the busy disks.
func TestHistoryOfManyOpenFiles(t *testing.T) {
	suite.Soak(t)
	busyCase{files: 10_000, interval: 100 * time.Second, streams: 3, slowdown: 1, taken: 5}.run(t, 3*time.Second)
}
