package failslow

import (
	"bytes"
	"errors"
	"fmt"
	"math/rand/v2"
	"sync"
	"sync/atomic"
	"time"

	"dfs/client"
)

// work prepares a client, and returns the step that the client repeats. id is unique in the
// cluster, and n counts the client's steps.
type work func(cl *client.Client, id int) (step func(n int) error)

// load is a group of clients that work without a pause. A step that fails makes the test fail.
type load struct {
	c       *cluster
	hosts   []string
	steps   atomic.Int64
	stopped atomic.Bool
	wg      sync.WaitGroup
}

// start starts new clients, which work until stop or the end of the test.
func (c *cluster) start(clients int, w work) *load {
	l := &load{c: c}
	c.loads = append(c.loads, l)
	for range clients {
		cl, host := c.dial()
		l.hosts = append(l.hosts, host)
		step := w(cl, len(c.clients))
		l.wg.Go(func() {
			for n := 0; !l.stopped.Load(); n++ {
				if err := step(n); err != nil {
					c.t.Errorf("step %d on %s: %v", n, host, err)
					return
				}
				l.steps.Add(1)
			}
		})
	}
	return l
}

func (l *load) stop() {
	l.stopped.Store(true)
	l.wg.Wait()
}

// rate lets the clients work for a while, and returns their steps per second.
func (l *load) rate(span time.Duration) float64 {
	before := l.steps.Load()
	time.Sleep(span)
	return float64(l.steps.Load()-before) / span.Seconds()
}

// keeps expects that the clients have a share of their rate a minute after a fault has begun.
func (l *load) keeps(share float64, fault func()) {
	const span = 15 * time.Second
	t := l.c.t
	t.Helper()
	time.Sleep(span) // clients and servers learn what is usual
	healthy := l.rate(span)
	fault()
	time.Sleep(time.Minute)
	kept := l.rate(span) / healthy
	t.Logf("the clients keep %.0f %% of %.1f steps per second", 100*kept, healthy)
	t.Attr("kept", fmt.Sprint(kept)) // for bench/report
	if healthy == 0 || kept < share {
		t.Errorf("want at least %.0f %%", 100*share)
	}
}

func randomBytes(n int) []byte {
	data := make([]byte, n)
	rand.NewChaCha8([32]byte{}).Read(data)
	return data
}

// newFiles writes one new file after another.
func (c *cluster) newFiles(size int) work {
	data := randomBytes(size)
	return func(cl *client.Client, id int) func(int) error {
		return func(n int) error { return cl.WriteFile(c.ctx, fmt.Sprintf("/new-%d-%d", id, n), data, 0o644) }
	}
}

// syncedFiles is newFiles with a sync of each file, and a pause after it.
func (c *cluster) syncedFiles(size int, pause time.Duration) work {
	data := randomBytes(size)
	return func(cl *client.Client, id int) func(int) error {
		return func(n int) error {
			defer time.Sleep(pause)
			f, err := cl.Create(c.ctx, fmt.Sprintf("/synced-%d-%d", id, n), 0o644)
			if err != nil {
				return err
			}
			_, err = f.Write(data)
			return errors.Join(err, f.Sync(c.ctx), f.Close())
		}
	}
}

// writeFiles writes files with the same data into a directory, and returns their paths.
func (c *cluster) writeFiles(dir string, n int, data []byte) (paths []string) {
	check(c.t, c.admin.MkdirAll(c.ctx, dir, 0o755))
	for i := range n {
		paths = append(paths, fmt.Sprint(dir, "/", i))
		check(c.t, c.admin.WriteFile(c.ctx, paths[i], data, 0o644))
	}
	return paths
}

// randomReads reads random blocks of files, and compares them with data.
func (c *cluster) randomReads(paths []string, data []byte, blockSize int) work {
	return c.blockReads(paths, data, blockSize, func(_ int, rng *rand.Rand) fileBlock {
		return fileBlock{rng.IntN(len(paths)), rng.IntN(len(data)/blockSize) * blockSize}
	})
}

// fileBlock is an index into a list of files, and an offset in that file.
type fileBlock struct{ file, off int }

// blockReads reads the blocks that next chooses for each client, and compares them with data.
func (c *cluster) blockReads(paths []string, data []byte, blockSize int, next func(id int, rng *rand.Rand) fileBlock) work {
	return func(cl *client.Client, id int) func(int) error {
		var files []*client.File
		for _, path := range paths {
			f, err := cl.Open(c.ctx, path)
			check(c.t, err)
			files = append(files, f)
		}
		rng, block := rand.New(rand.NewPCG(1, uint64(id))), make([]byte, blockSize)
		return func(int) error {
			at := next(id, rng)
			_, err := files[at.file].ReadAt(block, int64(at.off))
			if err == nil && !bytes.HasPrefix(data[at.off:], block) {
				return fmt.Errorf("%s has wrong bytes at %d", paths[at.file], at.off)
			}
			return err
		}
	}
}
