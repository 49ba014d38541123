package wide

import (
	"cmp"
	"context"
	"fmt"
	"os"
	"sync"
	"testing"
	"time"

	"dfs/client"
	"dfs/internal/dfs"
	"dfs/internal/suite"
)

// neighbor makes small requests to files on all disks.
type neighbor struct {
	*cluster
	cl    *client.Client
	data  []*client.File
	logs  []*client.File
	block []byte
}

const neighborFiles, neighborFileSize = 24, 8 * dfs.MiB

func (c *cluster) neighbor() *neighbor {
	n := &neighbor{cluster: c, cl: c.dial(false), block: make([]byte, 4*dfs.KiB)}
	for i := range neighborFiles {
		name := fmt.Sprint("/data", i)
		c.check(writeFile(c.ctx, n.cl, name, neighborFileSize))
		data, err := n.cl.Open(c.ctx, name)
		c.check(err)
		log, err := n.cl.CreateFile(c.ctx, fmt.Sprint("/log", i), os.O_RDWR, 0o644, client.CreateOptions{Large: true})
		c.check(err)
		n.data, n.logs = append(n.data, data), append(n.logs, log)
		c.check(n.fsync(i))
	}
	return n
}

func (n *neighbor) close() {
	for i := range n.data {
		n.check(cmp.Or(n.data[i].Close(), n.logs[i].Close()))
	}
}

func (n *neighbor) read(i int) error {
	_, err := n.data[i%neighborFiles].ReadAt(n.block, n.rand.Int64N(neighborFileSize/dfs.BlockSize)*dfs.BlockSize)
	return err
}

func (n *neighbor) fsync(i int) error {
	f := n.logs[i%neighborFiles]
	_, err := f.Write(make([]byte, 4*dfs.KiB))
	return cmp.Or(err, f.Sync(n.ctx))
}

func (n *neighbor) replace(int) error {
	return cmp.Or(n.cl.WriteFile(n.ctx, "/new", make([]byte, 100*dfs.KiB), 0o644), n.cl.Rename(n.ctx, "/new", "/document"))
}

// beside returns the mean milliseconds of each request while another client runs a job.
func (c *cluster) beside(stream job, requests map[string]func(int) error) figures {
	got := figures{}
	var mu sync.Mutex
	c.together(1, false, func(cl *client.Client, number int) error {
		running, stop := context.WithCancel(c.ctx)
		var wg sync.WaitGroup
		for name, request := range requests {
			wg.Go(func() {
				total, count := time.Duration(0), 0
				for ; running.Err() == nil; count++ {
					began := time.Now()
					if err := request(count); err != nil {
						c.t.Errorf("%s: %v", name, err)
					}
					total += time.Since(began)
					time.Sleep(time.Duration(c.rand.Int64N(int64(20 * time.Millisecond))))
				}
				mu.Lock()
				defer mu.Unlock()
				got[name] = total.Seconds() * 1000 / float64(count)
			})
		}
		defer wg.Wait()
		defer stop()
		return stream(cl, number)
	})
	return got
}

func TestNeighborsOfAStream(t *testing.T) {
	suite.Later(t)
	const size, slower = 2 * dfs.GiB, 1.25
	// These are the milliseconds beside a stream that uses the disks of one chunk at a time.
	narrow := figures{
		"read beside a writer": 19.9, "fsync beside a writer": 18.5, "rename beside a writer": 36,
		"read beside a reader": 10.6, "fsync beside a reader": 15.1, "rename beside a reader": 20.2,
	}
	limits := map[string]limit{}
	for name, ms := range narrow {
		limits[name] = limit{most: slower * ms}
	}
	measure(t, hardware{}, limits, func(c *cluster) figures {
		n := c.neighbor()
		defer n.close()
		requests, got := map[string]func(int) error{"read": n.read, "fsync": n.fsync, "rename": n.replace}, figures{}
		for name, ms := range c.beside(c.put(size), requests) {
			got[name+" beside a writer"] = ms
		}
		for name, ms := range c.beside(c.get, requests) {
			got[name+" beside a reader"] = ms
		}
		return got
	})
}
