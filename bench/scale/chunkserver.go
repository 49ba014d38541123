package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"time"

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

// chunkserverRow measures one real, idle chunkserver with many replicas, whose master is a stub.
// The replicas are hard links to empty files: the server lists them, and never opens them.
func chunkserverRow(ctx context.Context, e *env) error {
	m := &stubMaster{beats: make(chan int64), reports: make(chan int)}
	addr := e.newAddr()
	listener, err := rpc.TCP().Listen(ctx, addr)
	if err != nil {
		return err
	}
	server := rpc.NewServer(rpc.ServerOptions{})
	dfsv1.RegisterClusterServer(server, m)
	go func() { _ = server.Serve(listener) }() // it returns after Stop
	defer server.Stop()

	c := &largeChunkserver{env: e, master: m, masterAddr: addr, disk: filepath.Join(e.dir, "large-chunkserver")}
	p, err := c.start(ctx) // it formats the disk
	if err != nil {
		return err
	}
	if err := p.stop(ctx); err != nil {
		return err
	}
	small, err := c.measure(ctx, e.replicas/10)
	if err != nil {
		return err
	}
	large, err := c.measure(ctx, e.replicas)
	if err != nil {
		return err
	}
	e.ratio(timed, "CPU per heartbeat, 10 times the replicas", small.beat, large.beat, 1.2)
	e.atMost(timed, "heap per additional replica", (large.heap-small.heap)/float64(e.replicas-e.replicas/10), 200, "bytes")
	return os.RemoveAll(c.disk)
}

// largeChunkserver is the chunkserver of chunkserverRow, across its restarts.
type largeChunkserver struct {
	env        *env
	master     *stubMaster
	masterAddr string
	disk       string
	replicas   int // the disk has those of the chunks from 1 to this
}

// chunkserverCosts are the figures that chunkserverRow compares.
type chunkserverCosts struct {
	beat float64 // CPU milliseconds
	heap float64 // bytes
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
func (c *largeChunkserver) start(ctx context.Context) (*process, error) {
	p, err := c.env.startServer("large-chunkserver", "chunkserver",
		"--masters", c.masterAddr, "--listen", c.env.newAddr(), "--dirs", c.disk, "--local-reads", "off")
	if err != nil {
		return nil, err
	}
	n, err := receiveWhileRunning(ctx, p, c.master.beats)
	if err == nil && n != int64(c.replicas) {
		err = fmt.Errorf("the heartbeat counts %d replicas, but the disk has %d", n, c.replicas)
	}
	return p, err
}

// measure runs the chunkserver with n replicas, and prints its figures.
func (c *largeChunkserver) measure(ctx context.Context, n int) (costs chunkserverCosts, err error) {
	if err := c.grow(ctx, n); err != nil {
		return costs, err
	}
	figure := func(name string, value float64, unit string) {
		c.env.figure(fmt.Sprintf("%d replicas: %s", n, name), value, unit)
	}
	began := time.Now()
	p, err := c.start(ctx)
	if err != nil {
		return costs, err
	}
	started, err := p.usage()
	if err != nil {
		return costs, err
	}
	figure("time to start, with a warm cache", time.Since(began).Seconds(), "s")
	figure("CPU to start", started.cpu.Seconds(), "s")
	if costs.heap, err = p.heap(ctx); err != nil {
		return costs, err
	}
	figure("live heap", costs.heap/dfs.MiB, "MiB")
	if costs.beat, err = c.cpuPerBeat(ctx, p); err != nil {
		return costs, err
	}
	figure("CPU per heartbeat, median", costs.beat, "ms")

	before, beforeErr := p.usage()
	began = time.Now()
	c.master.wantReport.Store(true)
	listed, err := receiveWhileRunning(ctx, p, c.master.reports)
	after, afterErr := p.usage()
	if err := errors.Join(err, beforeErr, afterErr); err != nil {
		return costs, err
	}
	if listed != n {
		return costs, fmt.Errorf("the report lists %d of %d replicas in ascending order", listed, n)
	}
	figure("time for a full report", time.Since(began).Seconds(), "s")
	figure("CPU for a full report", (after.cpu - before.cpu).Seconds(), "s")
	figure("resident memory after the report", after.memory/dfs.MiB, "MiB")
	return costs, p.stop(ctx)
}

// cpuPerBeat returns the median CPU time, in milliseconds, that the whole process uses from one
// heartbeat to the next. The median leaves out the runtime's collection every two minutes.
func (c *largeChunkserver) cpuPerBeat(ctx context.Context, p *process) (float64, error) {
	var costs []time.Duration
	var last time.Duration
	for range measuredBeats + 1 {
		if _, err := receiveWhileRunning(ctx, p, c.master.beats); err != nil {
			return 0, err
		}
		u, err := p.usage()
		if err != nil {
			return 0, err
		}
		costs, last = append(costs, u.cpu-last), u.cpu
	}
	costs = costs[1:]
	slices.Sort(costs)
	return costs[len(costs)/2].Seconds() * 1000, nil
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
