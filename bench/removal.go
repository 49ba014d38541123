package main

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync/atomic"
	"time"

	"dfs/internal/dfs"
)

// removal is the result of one run.
type removal struct {
	perSecond float64 // files
	slowest   float64 // p99 latency of unrelated, concurrent mkdirs, in milliseconds
}

// removalRows remove a directory of -files files with one call, as `dfs rm -r` does, and measure
// until the master has freed the last file.
func removalRows() []row {
	s := shared[removal]{run: measureRemoval}
	return []row{
		{
			name: "rm -r of 1 M files of up to 4 KiB in one directory", unit: "files/s", target: 10_000,
			run: s.metric(func(r *removal) float64 { return r.perSecond }), rounds: 1,
		},
		{name: "mkdir meanwhile, p99", unit: "ms", target: 20, lower: true, run: s.metric(func(r *removal) float64 { return r.slowest }), rounds: 1},
	}
}

func measureRemoval(ctx context.Context, e *env) (*removal, error) {
	dir, other := e.fresh("removal"), e.fresh("meanwhile")
	if err := errors.Join(e.c.Mkdir(ctx, dir, 0o755), e.c.Mkdir(ctx, other, 0o755)); err != nil {
		return nil, err
	}
	before, err := e.c.StatFS(ctx)
	if err != nil {
		return nil, err
	}
	data := randomBytes(4*dfs.KiB, 1)
	if err := forAll(callers, func(caller int) error {
		for i := caller; i < e.files; i += callers {
			if err := e.c.WriteFile(ctx, fmt.Sprintf("%s/file-%07d", dir, i), data[:i*61%(len(data)+1)], 0o644); err != nil {
				return err
			}
		}
		return nil
	}); err != nil {
		return nil, err
	}

	over, stop := context.WithCancel(ctx)
	defer stop()
	var made atomic.Int64
	took, failed := []time.Duration{}, make(chan error, 1)
	go func() {
		for i := 0; over.Err() == nil; i++ {
			began := time.Now()
			if err := e.c.Mkdir(ctx, fmt.Sprintf("%s/%d", other, i), 0o755); err != nil {
				failed <- err
				return
			}
			took = append(took, time.Since(began))
			made.Add(1)
		}
		failed <- nil
	}()
	look := time.NewTicker(10 * time.Millisecond)
	defer look.Stop()
	began := time.Now()
	if err := e.c.RemoveAll(ctx, dir); err != nil {
		return nil, err
	}
	for {
		now, err := e.c.StatFS(ctx)
		if err != nil {
			return nil, err
		}
		if now.Inodes <= before.Inodes+made.Load() { // the removed directory offsets one uncounted mkdir in flight
			break
		}
		select {
		case <-look.C:
		case <-ctx.Done():
			return nil, ctx.Err()
		}
	}
	r := &removal{perSecond: float64(e.files) / time.Since(began).Seconds()}
	stop()
	if err := <-failed; err != nil {
		return nil, err
	}
	slices.Sort(took)
	r.slowest = float64(took[len(took)*99/100].Microseconds()) / 1000
	return r, e.c.RemoveAll(ctx, other)
}
