package chunkconfigs

import (
	"context"
	"sync"
	"time"

	"dfs/internal/async"
	"dfs/internal/dfs"
	"dfs/internal/rpc"
)

// This file decides whether a chunkserver that is reported as unreachable has stopped
// (docs/design/repair.md).

// livenessChecks holds the checks in progress, so that complaints about many chunks share one check
// per server.
type livenessChecks struct {
	mu sync.Mutex
	m  map[dfs.ServerID]*livenessCheck // guarded by mu
}

// livenessCheck is one check of a server. outcome may be read once done is closed.
type livenessCheck struct {
	done    chan struct{}
	outcome checkOutcome
}

// checkOutcome is the result of a liveness check.
type checkOutcome uint8

const (
	responsive checkOutcome = iota // it answers
	resumed                        // it answers again after missing heartbeats, so it was frozen or very busy
	stopped                        // it no longer serves any request
)

// checkLiveness determines whether a server has stopped. It has if its process is gone, or if it
// has neither sent a heartbeat nor answered since the check began and its serving lease has
// expired. A reconfiguration based on this therefore takes effect at once, and a server that
// returns earlier keeps its replicas.
func (co *Coordinator) checkLiveness(ctx context.Context, id dfs.ServerID) checkOutcome {
	co.livenessChecks.mu.Lock()
	check := co.livenessChecks.m[id]
	if check == nil {
		check = &livenessCheck{done: make(chan struct{})}
		if co.livenessChecks.m == nil {
			co.livenessChecks.m = map[dfs.ServerID]*livenessCheck{}
		}
		co.livenessChecks.m[id] = check
		co.Go(func(ctx context.Context) {
			check.outcome = co.runLivenessCheck(ctx, id)
			co.livenessChecks.mu.Lock()
			delete(co.livenessChecks.m, id)
			co.livenessChecks.mu.Unlock()
			close(check.done)
		})
	}
	co.livenessChecks.mu.Unlock()
	async.BeforeWait(ctx)
	select {
	case <-check.done:
		return check.outcome
	case <-ctx.Done():
	case <-co.Context.Done(): // the check may never have started
	}
	return responsive
}

// runLivenessCheck pings a server and waits for an answer, a heartbeat or the end of its serving
// lease.
func (co *Coordinator) runLivenessCheck(ctx context.Context, id dfs.ServerID) checkOutcome {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	begun, answered := time.Now(), make(chan struct{})
	co.Go(func(context.Context) {
		if co.pingUntilAnswered(ctx, id) {
			close(answered)
		}
	})
	heard := responsive
	if s, _, _ := co.Fleet.Liveness(id); begun.Sub(s.HeardAt) >= 2*co.HeartbeatInterval {
		heard = resumed
	}
	tick := time.NewTicker(max(time.Millisecond, co.HeartbeatInterval/8)) // heartbeats do not signal changed, so poll
	defer tick.Stop()
	for {
		s, over, changed := co.Fleet.Liveness(id)
		switch {
		case s.HeardAt.After(begun):
			return heard
		case over:
			return stopped
		}
		select {
		case <-answered:
			return heard
		case <-changed:
		case <-tick.C:
		case <-ctx.Done():
			return responsive
		}
	}
}

// pingUntilAnswered pings a server until it answers or ctx ends.
func (co *Coordinator) pingUntilAnswered(ctx context.Context, id dfs.ServerID) bool {
	for !rpc.Answers(co.Calls.Ping(ctx, id)) {
		if async.Sleep(ctx, pingRetryDelay) != nil {
			return false
		}
	}
	return true
}

// pingRetryDelay is the delay after a failed ping.
const pingRetryDelay = 50 * time.Millisecond
