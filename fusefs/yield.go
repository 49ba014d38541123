package fusefs

import (
	"context"
	"errors"
	"fmt"
	"time"

	"dfs/client"
	"dfs/internal/async"
	"dfs/internal/dfserr"
)

// yieldAfter is the masters' silence after which a worker no longer waits for them in order to
// pause. A failover takes less.
const yieldAfter = 10 * time.Second

// pauseOrYield implements mountguard.PauseFunc. A worker that has lost its masters cannot pause,
// but its successor may have their new addresses. If it has nothing unsent, it therefore lets the
// guard kill it as it is, and the successor recovers as from a crash.
func (s *Server) pauseOrYield(ctx context.Context) (resume func(), err error) {
	if !s.saved.resends {
		return s.pause(ctx)
	}
	if !s.hasBegun() {
		return s.holdRequests(), nil
	}
	hasSentAll := func() bool { return s.backend.Pending().None() && client.CheckState(s.saved.file) == nil }
	attempt, giveUp := context.WithCancel(ctx)
	defer giveUp()
	go func() { // It ends with the attempt.
		for async.Sleep(attempt, time.Second) == nil {
			if s.backend.Contact().Silence >= yieldAfter && hasSentAll() {
				giveUp()
			}
		}
	}()
	resume, err = s.pause(attempt)
	if err == nil || ctx.Err() != nil || attempt.Err() == nil && !errors.Is(err, dfserr.ErrNoAccess) {
		return resume, err
	}
	if resume = s.holdRequests(); !hasSentAll() {
		resume()
		return nil, fmt.Errorf("the mount has unsent changes: %w", err)
	}
	return resume, nil
}
