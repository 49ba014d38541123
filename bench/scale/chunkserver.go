package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"time"

	"golang.org/x/sync/errgroup"

	"dfs/internal/dfs"
	"dfs/internal/rpc"
	dfsv1 "dfs/proto/dfs/v1"
)

const (
	// linksPerFile stays below ext4's limit of 65,000.
	linksPerFile = 60_000
	// measuredBeats is how many heartbeats one size is measured for.
	measuredBeats = 100
)

// chunkserverRow measures two real, idle chunkservers with many replicas, whose masters are stubs.
// The replicas are hard links to empty files: a server lists them, and never opens them.
func chunkserverRow(ctx context.Context, e *env) error {
	var small, large largeChunkserver
	for _, one := range []struct {
		c        *largeChunkserver
		replicas int
	}{{&small, e.replicas / 10}, {&large, e.replicas}} {
		stub := rpc.NewServer(rpc.ServerOptions{})
		defer stub.Stop()
		if err := one.c.prepare(ctx, e, stub, one.replicas); err != nil {
			return err
		}
		if err := one.c.measureStart(ctx); err != nil {
			return err
		}
	}
	// Both are measured at once, because the cost of waking up depends on the machine's load.
	var g errgroup.Group
	g.Go(func() error { return small.measureBeats(ctx) })
	g.Go(func() error { return large.measureBeats(ctx) })
	if err := g.Wait(); err != nil {
		return err
	}
	for _, c := range []*largeChunkserver{&small, &large} {
		c.figure("CPU per heartbeat, median", c.beat, "ms")
		if err := c.measureReport(ctx); err != nil {
			return err
		}
	}
	e.ratio(timed, "CPU per heartbeat, 10 times the replicas", small.beat, large.beat, 1.2)
	e.atMost(timed, "heap per additional replica", (large.heap-small.heap)/float64(large.replicas-small.replicas), 200, "bytes")
	return errors.Join(small.process.stop(ctx), large.process.stop(ctx), os.RemoveAll(small.disk), os.RemoveAll(large.disk))
}

// largeChunkserver is a chunkserver of chunkserverRow.
type largeChunkserver struct {
	env        *env
	master     *stubMaster
	masterAddr string
	disk       string
	replicas   int // the disk has those of the chunks from 1 to this
	process    *process

	beat float64 // CPU milliseconds per heartbeat
	heap float64 // bytes
}

// prepare serves a stub master on server, and makes a disk with n replicas.
func (c *largeChunkserver) prepare(ctx context.Context, e *env, server *rpc.Server, n int) error {
	c.env, c.masterAddr, c.disk = e, e.newAddr(), filepath.Join(e.dir, fmt.Sprint("chunkserver-", n))
	c.master = &stubMaster{beats: make(chan int64), reports: make(chan int)}
	listener, err := rpc.TCP().Listen(ctx, c.masterAddr)
	if err != nil {
		return err
	}
	dfsv1.RegisterClusterServer(server, c.master)
	go func() { _ = server.Serve(listener) }() // it returns after Stop
	if err := c.start(ctx); err != nil {       // it formats the disk
		return err
	}
	if err := c.process.stop(ctx); err != nil {
		return err
	}
	return c.grow(ctx, n)
}

func (c *largeChunkserver) figure(name string, value float64, unit string) {
	c.env.figure(fmt.Sprintf("%d replicas: %s", c.replicas, name), value, unit)
}

// grow adds replica files until the disk has n.
func (c *largeChunkserver) grow(ctx context.Context, n int) error {
	var target string
	for made := 0; c.replicas < n && ctx.Err() == nil; made++ {
		c.replicas++
		id := dfs.ChunkID(c.replicas)
		name := fmt.Sprintf("%s/chunks/%02x/%v", c.disk, uint8(id), id)
		var err error
		if made%linksPerFile == 0 {
			target, err = name, os.WriteFile(name, nil, 0o600)
		} else {
			err = os.Link(target, name)
		}
		if err != nil {
			return err
		}
	}
	return ctx.Err()
}

// start starts the process, and waits for a heartbeat that counts all its replicas.
func (c *largeChunkserver) start(ctx context.Context) (err error) {
	c.process, err = c.env.startServer(filepath.Base(c.disk), "chunkserver",
		"--masters", c.masterAddr, "--listen", c.env.newAddr(), "--dirs", c.disk, "--local-reads", "off",
		"--scrub-interval", "87600h") // scrubbing would count as the cost of heartbeats
	if err != nil {
		return err
	}
	n, err := receiveWhileRunning(ctx, c.process, c.master.beats)
	if err == nil && n != int64(c.replicas) {
		err = fmt.Errorf("the heartbeat counts %d replicas, but the disk has %d", n, c.replicas)
	}
	return err
}

// measureStart starts the chunkserver, and prints what that cost.
func (c *largeChunkserver) measureStart(ctx context.Context) error {
	began := time.Now()
	if err := c.start(ctx); err != nil {
		return err
	}
	started, err := c.process.usage()
	if err != nil {
		return err
	}
	c.figure("time to start, with a warm cache", time.Since(began).Seconds(), "s")
	c.figure("CPU to start", started.cpu.Seconds(), "s")
	c.heap, err = c.process.heap(ctx)
	c.figure("live heap", c.heap/dfs.MiB, "MiB")
	return err
}

// measureReport asks for a chunk report, and prints what that cost.
func (c *largeChunkserver) measureReport(ctx context.Context) error {
	before, beforeErr := c.process.usage()
	began := time.Now()
	c.master.wantReport.Store(true)
	listed, err := receiveWhileRunning(ctx, c.process, c.master.reports)
	after, afterErr := c.process.usage()
	if err := errors.Join(err, beforeErr, afterErr); err != nil {
		return err
	}
	if listed != c.replicas {
		return fmt.Errorf("the report lists %d of %d replicas in ascending order", listed, c.replicas)
	}
	c.figure("time for a full report", time.Since(began).Seconds(), "s")
	c.figure("CPU for a full report", (after.cpu - before.cpu).Seconds(), "s")
	c.figure("resident memory after the report", after.memory/dfs.MiB, "MiB")
	return nil
}

// measureBeats finds the median CPU time that the whole process uses from one heartbeat to the
// next. The median leaves out the runtime's collection every two minutes.
func (c *largeChunkserver) measureBeats(ctx context.Context) error {
	var costs []time.Duration
	var last time.Duration
	for range measuredBeats + 1 {
		if _, err := receiveWhileRunning(ctx, c.process, c.master.beats); err != nil {
			return err
		}
		u, err := c.process.usage()
		if err != nil {
			return err
		}
		costs, last = append(costs, u.cpu-last), u.cpu
	}
	c.beat = median(costs[1:]).Seconds() * 1000
	return nil
}

// receiveWhileRunning receives from a channel, unless the process or ctx ends first.
func receiveWhileRunning[T any](ctx context.Context, p *process, from <-chan T) (v T, err error) {
	select {
	case v = <-from:
		return v, nil
	case <-p.exited:
		return v, fmt.Errorf("the process has ended: see %s", p.log)
	case <-ctx.Done():
		return v, context.Cause(ctx)
	}
}
