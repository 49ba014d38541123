package main

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"syscall"
	"time"
)

// After each of these faults the cluster must become healthy again. Their times have no limits.

func restartServers(ctx context.Context, c *cluster) error {
	defer c.stopwatch()("until the cluster is healthy")
	if err := startAll(c.fleet.running()); err != nil {
		return err
	}
	return c.awaitHealth(ctx)
}

// killLeaderDuring calls begin, and kills the leader while a report or a copy is under way.
func (c *cluster) killLeaderDuring(ctx context.Context, begin func() error) error {
	release := c.fleet.hold()
	defer release()
	if err := begin(); err != nil {
		return err
	}
	err := await(ctx, func() error {
		if c.fleet.held.Load() == 0 {
			return errors.New("no report or copy has begun")
		}
		return nil
	})
	if err != nil {
		return err
	}
	return c.killLeader(ctx)
}

func leaderDiesInReports(ctx context.Context, c *cluster) error {
	if err := c.killLeaderDuring(ctx, func() error { return startAll(c.fleet.running()) }); err != nil {
		return err
	}
	defer c.stopwatch()("from the election until the cluster is healthy")
	return c.awaitHealth(ctx)
}

func leaderDiesInRepair(ctx context.Context, c *cluster) error {
	var v *evacuation
	err := c.killLeaderDuring(ctx, func() (err error) {
		v, err = c.kill(ctx, c.fleet.running()[:1])
		return err
	})
	if err != nil {
		return err
	}
	defer c.stopwatch()(fmt.Sprintf("from the election until %d replicas are repaired", v.total))
	return c.awaitRepair(ctx, v)
}

// flappingServer repairs one server's replicas while another server reconnects every second.
func flappingServer(ctx context.Context, c *cluster) error {
	running := c.fleet.running()
	v, err := c.kill(ctx, running[:1])
	if err != nil {
		return err
	}
	defer c.stopwatch()(fmt.Sprintf("until %d replicas are repaired", v.total))
	stop := repeat(ctx, func(ctx context.Context) {
		running[1].disconnect()
		_ = pause(ctx, time.Second) // repeat notices the end
	})
	err = await(ctx, v.check)
	if stop(); err != nil {
		return err
	}
	return c.awaitRepair(ctx, v)
}

func deadRack(ctx context.Context, c *cluster) error {
	// Earlier faults have killed servers of the first racks.
	v, err := c.kill(ctx, c.fleet.rackMates(c.fleet.all[len(c.fleet.all)-1]))
	if err != nil {
		return err
	}
	defer c.stopwatch()(fmt.Sprintf("until %d replicas of %d servers are repaired", v.total, len(v.servers)))
	return c.awaitRepair(ctx, v)
}

// slowMaster lets the master run for only a tenth of the time, while all servers report and one
// server's replicas are repaired.
func slowMaster(ctx context.Context, e *env) error {
	c, err := e.newCluster(ctx, shape{layout: layout{min(e.files/100, 100_000), e.servers / 10}, masters: 1})
	if err != nil {
		return err
	}
	if err := c.startMasters(ctx); err != nil {
		return err
	}
	m := c.masters[0]
	defer repeat(ctx, func(ctx context.Context) {
		m.signal(syscall.SIGSTOP)
		_ = pause(ctx, 90*time.Millisecond) // repeat notices the end
		m.signal(syscall.SIGCONT)
		_ = pause(ctx, 10*time.Millisecond)
	})()
	watch := e.stopwatch()
	if err := startAll(c.fleet.all); err != nil {
		return err
	}
	if err := c.awaitHealth(ctx); err != nil {
		return err
	}
	watch(fmt.Sprintf("until %d servers have reported %d chunks", c.shape.servers, c.shape.files))
	v, err := c.kill(ctx, c.fleet.all[:1])
	if err != nil {
		return err
	}
	defer watch(fmt.Sprintf("until %d replicas are repaired", v.total))
	return c.awaitRepair(ctx, v)
}

// repeat calls fn again and again in the background, until stop is called.
func repeat(ctx context.Context, fn func(context.Context)) (stop func()) {
	ctx, cancel := context.WithCancel(ctx)
	var wg sync.WaitGroup
	wg.Go(func() {
		for ctx.Err() == nil {
			fn(ctx)
		}
	})
	return func() {
		cancel()
		wg.Wait()
	}
}
