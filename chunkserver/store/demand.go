package store

import (
	"context"
	"sync/atomic"

	"dfs/internal/async"
)

// demand counts the reads, syncs and writeback that a device is doing for clients. The zero value
// is ready, and it is safe for concurrent use.
type demand struct {
	running atomic.Int32
	ended   async.Broadcast
}

func (d *demand) enter() { d.running.Add(1) }

func (d *demand) leave() {
	if d.running.Add(-1) == 0 {
		d.ended.Notify()
	}
}

func (d *demand) isIdle() bool { return d.running.Load() == 0 }

// awaitIdle waits for a moment without demand.
func (d *demand) awaitIdle(ctx context.Context) error {
	for ended := d.ended.Next(); !d.isIdle(); ended = d.ended.Next() {
		select {
		case <-ended:
		case <-ctx.Done():
			return ctx.Err()
		}
	}
	return ctx.Err()
}
