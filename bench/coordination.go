//go:build !base

package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"time"

	"dfs/client"
)

// coordinationRows measure the batches and locks that programs use to share files. Each row is the
// latency of one step, and its baseline is a simple call that the master commits.
func coordinationRows() []row {
	mkdir := each(func(ctx context.Context, c *client.Client, path string) error { return c.Mkdir(ctx, path, 0o755) })
	create := each(func(ctx context.Context, c *client.Client, path string) error {
		f, err := c.OpenFile(ctx, path, os.O_WRONLY|os.O_CREATE|os.O_EXCL, 0o644)
		if err != nil {
			return err
		}
		return f.Close()
	})
	return []row{
		{name: "batch of 100 small files", unit: "ms", target: 2, lower: true, run: each(batchOf100), base: create},
		{name: "guarded lock: free, until taken", unit: "ms", target: 2, lower: true, run: lockUncontended, base: mkdir},
		{name: "guarded lock: handed to the next of 16", unit: "ms", target: 4, lower: true, run: lockHandoff, base: mkdir},
	}
}

// each measures the latency of sequential calls, each with a new path, in milliseconds.
func each(call func(ctx context.Context, c *client.Client, path string) error) func(context.Context, *env) (float64, error) {
	return func(ctx context.Context, e *env) (float64, error) {
		dir := "/" + e.fresh("each")
		if err := e.c.Mkdir(ctx, dir, 0o755); err != nil {
			return 0, err
		}
		rate, err := e.callRate(ctx, 1, func(ctx context.Context, _, i int) error { return call(ctx, e.c, fmt.Sprint(dir, "/", i)) })
		return 1000 / rate, errors.Join(err, e.c.RemoveAll(ctx, dir))
	}
}

func batchOf100(ctx context.Context, c *client.Client, path string) error {
	var b client.Batch
	for i := range 100 {
		b.WriteFile(fmt.Sprint(path, ".", i), []byte("a small change"), 0o644)
	}
	return c.Commit(ctx, &b)
}

// lockUncontended measures the time to take a free lock, without the unlock, in milliseconds.
func lockUncontended(ctx context.Context, e *env) (float64, error) {
	path, spent, taken := "/"+e.fresh("lock"), time.Duration(0), 0
	_, err := e.callRate(ctx, 1, func(ctx context.Context, _, _ int) error {
		began := time.Now()
		l, _, err := e.c.Lock(ctx, path)
		if err != nil {
			return err
		}
		spent, taken = spent+time.Since(began), taken+1
		return l.Unlock()
	})
	return 1000 * spent.Seconds() / float64(taken), err
}

// lockHandoff has 16 clients contend for one lock, and measures the milliseconds per handoff.
func lockHandoff(ctx context.Context, e *env) (_ float64, err error) {
	path, clients := "/"+e.fresh("lock"), make([]*client.Client, 16)
	for i := range clients {
		if clients[i], err = e.newClient(ctx); err != nil {
			return 0, err
		}
		defer func() { err = errors.Join(err, clients[i].Close()) }()
	}
	rate, err := e.callRate(ctx, len(clients), func(ctx context.Context, caller, _ int) error {
		l, _, err := clients[caller].Lock(ctx, path)
		if err != nil {
			return err
		}
		return l.Unlock()
	})
	return 1000 / rate, err
}
