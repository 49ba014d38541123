package chunkserver

import (
	"context"
	"errors"
	"time"

	"dfs/internal/dfserr"
)

// A primary answers ErrBusy instead of letting a call time out, unless it is stuck itself.
// Otherwise:
//
//  1. The primary waits for a secondary that is slow or hangs, or for a disk with a long queue.
//  2. The leader's calls to the primary have shorter timeouts, and fail one after another.
//  3. The leader drops the healthy primary.

// openTimeout returns how long a replica may take to open its log on a disk that is not hung.
func (s *Server) openTimeout() time.Duration { return busyFactor * s.cfg.StallTimeout }

// stuck reports whether one piece of work has waited for the local disk alone for openTimeout.
func (c *chunk) stuck() bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.watch.held && time.Since(c.watch.movedAt) >= c.srv.openTimeout()
}

// awaitPeers runs a step that waits for other servers.
func (c *chunk) awaitPeers(step func() error) error {
	c.peerWaits.Add(1)
	defer c.peerWaits.Add(-1)
	return step()
}

func (c *chunk) errBusy() error {
	return dfserr.Errorf(dfserr.ErrBusy, "chunk %s waits for another server or for its disk", c.id)
}

// orBusy calls wait, and ends it with ErrBusy shortly before the caller's deadline.
func (c *chunk) orBusy(ctx context.Context, wait func(context.Context) error) error {
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	if deadline, ok := ctx.Deadline(); ok {
		defer time.AfterFunc(time.Until(deadline)/10*9, func() {
			if !c.stuck() {
				cancel(c.errBusy())
			}
		}).Stop()
	}
	err := wait(ctx)
	if cause := context.Cause(ctx); err != nil && errors.Is(cause, dfserr.ErrBusy) {
		return cause
	}
	return err
}

// awaitActivation waits for the end of an activation, whatever its outcome.
func (c *chunk) awaitActivation(ctx context.Context, f *flight) error {
	c.mu.Lock()
	abandoned := c.primary.abandoned.Next()
	left := c.watch.stopLeaving != nil && c.watch.outOf > c.promised
	c.mu.Unlock()
	if left { // the activation may last until the disk returns
		return c.errLeft()
	}
	return c.orBusy(ctx, func(ctx context.Context) error {
		select {
		case <-abandoned:
			return c.errLeft()
		case <-f.done:
			return nil
		case <-ctx.Done():
			return dfserr.Errorf(ctx.Err(), "wait for a chunk to be ready")
		}
	})
}
