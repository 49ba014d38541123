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

// coordinationRows say what programs pay that work on the same files. Each is the time of one step,
// beside that of the simplest call that the master commits.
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

// each measures a call that is made with one new path after the other. Milliseconds.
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

// lockUncontended takes a lock that nobody has. Milliseconds, without giving it up.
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

// lockHandoff has 16 clients take one lock and give it up. Milliseconds from one to the next.
func lockHandoff(ctx context.Context, e *env) (_ float64, err error) {
	path, clients := "/"+e.fresh("lock"), make([]*client.Client, 16)
	for i := range clients {
		if clients[i], err = client.Dial(ctx, client.Config{Masters: e.cluster.Masters(), Name: "bench"}); err != nil {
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
