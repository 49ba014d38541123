package wide

import (
	"cmp"
	"fmt"
	"io"
	"os"
	"sync/atomic"
	"testing"
	"time"

	"dfs/client"
	"dfs/internal/dfs"
	"dfs/internal/suite"
	"dfs/internal/vfs/vfstest"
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

// prefetched returns the bytes that all chunkservers have prefetched.
func (c *cluster) prefetched() (bytes int64) {
	for i := range servers {
		bytes += c.ChunkserverFigures(i).Prefetched
	}
	return bytes
}

func TestShortAndRandomReadsPrefetchNothing(t *testing.T) {
	run(t, hardware{}, func(c *cluster) {
		const size = 256 * dfs.MiB
		c.together(1, false, c.put(size))
		c.together(1, false, func(cl *client.Client, _ int) error {
			return cmp.Or(c.readPart(cl, 0, 4*dfs.MiB), c.withFile(cl, fileName(0), func(f *client.File) (err error) {
				buf := make([]byte, dfs.MiB)
				for i := int64(0); i < 200 && err == nil; i++ {
					_, err = f.ReadAt(buf, i*37*dfs.MiB%size)
				}
				return err
			}))
		})
		if n := c.prefetched(); n > 0 {
			t.Errorf("%d bytes were prefetched", n)
		}
		if c.together(1, false, c.get); c.prefetched() < size/2 {
			t.Errorf("a scan has prefetched only %d bytes", c.prefetched())
		}
	})
}

func TestScanSeesWritesToPrefetchedBytes(t *testing.T) {
	run(t, hardware{}, func(c *cluster) {
		c.together(1, false, c.put(128*dfs.MiB))
		writer, err := c.admin.OpenFile(c.ctx, fileName(0), os.O_WRONLY, 0)
		c.check(err)
		defer writer.Close()
		c.together(1, false, func(cl *client.Client, _ int) error {
			return c.withFile(cl, fileName(0), func(f *client.File) error {
				buf := make([]byte, 4*dfs.MiB)
				for off := int64(0); off < 128*dfs.MiB; off += int64(len(buf)) {
					_, writeErr := writer.WriteAt([]byte{1}, off)
					if _, err := f.ReadAt(buf, off); writeErr != nil || err != nil || buf[0] != 1 {
						return fmt.Errorf("at %d: byte %d, errors %v and %v", off, buf[0], writeErr, err)
					}
				}
				return nil
			})
		})
		if c.prefetched() == 0 {
			t.Error("the scan has prefetched nothing")
		}
	})
}

func TestStreamsOutliveAHungDisk(t *testing.T) {
	suite.Later(t)
	run(t, hardware{disks: 1}, func(c *cluster) {
		const size = 512 * dfs.MiB
		for _, stream := range []job{c.put(size), c.get} {
			seconds, _ := c.together(1, false, func(cl *client.Client, number int) error {
				time.AfterFunc(300*time.Millisecond, func() { c.disks[0].Hang(vfstest.OpRead, vfstest.OpWrite, vfstest.OpSync) })
				return stream(cl, number)
			})
			if t.Logf("%.1f seconds", seconds); seconds > 40 {
				t.Error("the stream has waited too long")
			}
			c.disks[0].Resume()
			time.Sleep(3 * time.Minute) // The cluster uses the disk again.
		}
	})
}

// The disks are four times slower than usual, so that a minute of full backlogs takes few bytes.
func TestBusyDisksGetNoVerdict(t *testing.T) {
	suite.Later(t)
	run(t, hardware{disks: 1}, func(c *cluster) {
		const size = dfs.GiB
		for _, d := range c.disks {
			d.TakeTime(4)
		}
		for _, stream := range []job{c.put(size), c.get} {
			var ended atomic.Int32
			c.together(5, false, func(cl *client.Client, number int) error {
				if number < 4 {
					defer ended.Add(1)
					return stream(cl, number)
				}
				for ; ended.Load() < 4; time.Sleep(time.Second) {
					if report, err := c.admin.Admin().ClusterReport(c.ctx); err != nil || len(report.SlowDisks) > 0 {
						return cmp.Or(err, fmt.Errorf("the leader accuses %+v", report.SlowDisks))
					}
				}
				return nil
			})
		}
	})
}

func TestClosedStreamIsSyncedSoon(t *testing.T) {
	run(t, hardware{}, func(c *cluster) {
		f, err := c.admin.Create(c.ctx, fileName(0), 0o644)
		c.check(err)
		_, err = f.ReadFrom(io.LimitReader(zeros{}, 512*dfs.MiB))
		c.check(cmp.Or(err, f.Close()))
		time.Sleep(7 * time.Second)
		var synced int64
		for i := range servers {
			for _, times := range c.ChunkserverFigures(i).Syncs {
				synced += times.Count()
			}
		}
		if want := int64(replicas * 512 * dfs.MiB / dfs.DefaultChunkSize); synced < want {
			t.Errorf("%d of %d replicas are synced", synced, want)
		}
	})
}

func TestStuckSnapshotDoesNotPaceWriters(t *testing.T) {
	run(t, hardware{disks: 1}, func(c *cluster) {
		stuck, err := c.admin.CreateFile(c.ctx, "/stuck", os.O_RDWR, 0o644, client.CreateOptions{Large: true, Replication: 1})
		c.check(err)
		defer stuck.Close()
		_, err = stuck.WriteAt([]byte("x"), 0)
		c.check(err)
		for _, d := range c.disks {
			d.Hang(vfstest.OpSync)
		}
		taken := make(chan error)
		go func() {
			_, err := c.admin.CreateSnapshot(c.ctx, "/", "now")
			taken <- err
		}()
		time.Sleep(100 * time.Millisecond)

		f, err := c.admin.CreateFile(c.ctx, "/stream", os.O_RDWR, 0o644, client.CreateOptions{Large: true, ChunkSize: dfs.MiB})
		c.check(err)
		defer f.Close()
		began := time.Now()
		for i := int64(0); i < 5 && err == nil; i++ {
			_, err = f.WriteAt([]byte("x"), i*dfs.MiB)
		}
		if took := time.Since(began); err != nil || took > 2*time.Second {
			t.Errorf("five chunks have taken %v: %v", took, err)
		}
		for _, d := range c.disks {
			d.Resume()
		}
		c.check(<-taken)
	})
}
