package main

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"syscall"

	"dfs/client"
	"dfs/internal/dfs"
)

// writerWait measures how long a write waits when a replica's machine dies just after a change of
// leader, while the simulated servers still report. Three real chunkservers take the data.
func writerWait(ctx context.Context, c *cluster) error {
	const path = "/written"
	c.fleet.full.Store(true)
	defer c.fleet.full.Store(false)
	var stores []*process
	signal := func(sig syscall.Signal) {
		for _, p := range stores {
			p.signal(sig)
		}
	}
	for n := range replication {
		name := fmt.Sprint("chunkserver", n)
		p, err := c.startServer(filepath.Base(c.dir)+"-"+name, "chunkserver", "--masters", c.addrs[0], "--listen", c.newAddr(),
			"--dirs", filepath.Join(c.dir, name), "--rack", name, "--local-reads", "off")
		if err != nil {
			return err
		}
		defer p.kill()
		stores = append(stores, p)
	}
	if err := c.awaitServers(ctx, len(stores)); err != nil {
		return err
	}
	block := bytes.Repeat([]byte("scale..."), 8*dfs.KiB) // too large to be stored in the inode
	if err := c.client.WriteFile(ctx, path, block, 0o644); err != nil {
		return err
	}

	// The real servers register last, so that their reports wait behind all others.
	signal(syscall.SIGSTOP)
	if err := c.killLeader(ctx); err != nil {
		return err
	}
	if err := c.awaitServers(ctx, 0); err != nil {
		return err
	}
	signal(syscall.SIGCONT)
	if err := c.awaitServers(ctx, len(stores)); err != nil {
		return err
	}
	f, err := c.client.OpenFile(ctx, path, os.O_WRONLY, 0)
	if err != nil {
		return err
	}
	// WriteAt and Close take no context, and would retry for minutes after an interrupt.
	writer := c.client
	defer context.AfterFunc(ctx, func() { _ = writer.Shutdown(ctx) })()
	write := func(n int) error {
		if _, err := f.WriteAt(block, int64(n*len(block))); err != nil {
			return err
		}
		return f.Sync(ctx)
	}
	watch := c.stopwatch()
	if err := write(1); err != nil {
		return errors.Join(err, f.Close())
	}
	watch("first write under the new leader")
	c.figure("servers that have not reported when the replica dies", float64(c.fleet.unreported()), "")
	stores[1].signal(syscall.SIGSTOP) // a dead machine is silent, and refuses no connection
	err = write(2)
	waited := watch("writer's wait")
	if err := errors.Join(err, f.Close()); err != nil {
		return err
	}
	c.compare(timed, comparison{"largest cluster against smallest", c.tenth(), c.largest(), 1.5}, "writer's wait", waited.Seconds())
	stores[1].signal(syscall.SIGCONT)
	if got, err := c.client.ReadFile(ctx, path); err != nil || !bytes.Equal(got, bytes.Repeat(block, 3)) {
		return errors.Join(err, fmt.Errorf("%s does not have the data that was written", path))
	}
	if err := c.client.Remove(ctx, path); err != nil {
		return err
	}
	return c.awaitHealth(ctx)
}

// awaitServers waits until all running simulated servers are live, and exactly the given number of
// real ones has free space.
func (c *cluster) awaitServers(ctx context.Context, stores int) error {
	want := len(c.fleet.running()) + stores
	return c.awaitReport(ctx, func(r *client.ClusterReport) error {
		live, writable := 0, 0
		for _, s := range r.Servers {
			if s.State == "live" && s.Capacity > 0 {
				live++
				if s.Free > 0 {
					writable++
				}
			}
		}
		if live != want || writable != stores {
			return fmt.Errorf("%d servers are live and %d have free space, want %d and %d", live, writable, want, stores)
		}
		return nil
	})
}
