package chunkserver

import (
	"context"
	"errors"
	"fmt"
	"time"

	"dfs/internal/dfs"
)

// Snapshots can make a log many times as long as its chunk, and nobody knows in advance how much of
// it a replica lacks. The timeout of a step that may copy a log therefore repeats for as long as
// the copy keeps up a minimum rate. A hung peer is still detected soon, however long the log is.

const (
	// minCopyProgress is how many bytes must be copied within a timeout for it to start again.
	// Behind a link with a verdict, any progress is enough.
	minCopyProgress = dfs.DefaultChunkSize / 2
	// scannedPerTimeout is the length of log for which a copy gets one more timeout before its
	// first byte, because its source begins with a scan.
	scannedPerTimeout = 1 * dfs.GiB
	// maxCopyTimeouts bounds the repetitions.
	maxCopyTimeouts = 10_000
)

// errCopyTooSlow is the cause of a context that withCopyTimeout has ended.
var errCopyTooSlow = fmt.Errorf("a copy made too little progress: %w", context.DeadlineExceeded)

// withCopyTimeout returns a context that ends after timeout, unless this server is sending or
// receiving the chunk's log meanwhile. The caller must call the returned function.
func (c *chunk) withCopyTimeout(ctx context.Context, timeout time.Duration) (context.Context, context.CancelFunc) {
	first := timeout
	if rep := c.replica(); rep != nil {
		first += timeout * time.Duration(rep.DiskBytes()/scannedPerTimeout)
	}
	// Without a deadline, calls would get the short default one.
	ctx, stop := context.WithTimeout(ctx, maxCopyTimeouts*timeout)
	ctx, cancel := context.WithCancelCause(ctx)
	seen := c.copied.Load()
	var check func()
	check = func() {
		c.mu.Lock()
		now, slow := c.copied.Load(), c.hasSlowMemberLocked()
		c.mu.Unlock()
		if ctx.Err() != nil || now == seen || now-seen < minCopyProgress && !slow {
			cancel(errCopyTooSlow)
			return
		}
		seen = now
		time.AfterFunc(timeout, check)
	}
	timer := time.AfterFunc(first, check)
	return ctx, func() {
		timer.Stop()
		stop()
	}
}

// copyOutcome returns the timeout in place of an error that the timeout of ctx has caused.
func copyOutcome(ctx context.Context, err error) error {
	if cause := context.Cause(ctx); errors.Is(err, context.Canceled) && errors.Is(cause, errCopyTooSlow) {
		return cause
	}
	return err
}
