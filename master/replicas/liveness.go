package replicas

import (
	"context"
	"sync"
	"time"

	"dfs/internal/dfs"
	"dfs/internal/rpc"
	"dfs/master/cluster"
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
func (rs *Replicas) checkLiveness(ctx context.Context, id dfs.ServerID) checkOutcome {
	rs.livenessChecks.mu.Lock()
	s := rs.livenessChecks.m[id]
	if s == nil {
		s = &livenessCheck{done: make(chan struct{})}
		if rs.livenessChecks.m == nil {
			rs.livenessChecks.m = map[dfs.ServerID]*livenessCheck{}
		}
		rs.livenessChecks.m[id] = s
		rs.background(func(ctx context.Context) {
			s.outcome = rs.runLivenessCheck(ctx, id)
			rs.livenessChecks.mu.Lock()
			delete(rs.livenessChecks.m, id)
			rs.livenessChecks.mu.Unlock()
			close(s.done)
		})
	}
	rs.livenessChecks.mu.Unlock()
	select {
	case <-s.done:
		return s.outcome
	case <-ctx.Done():
	case <-rs.ctx.Done(): // the check may never have started
	}
	return responsive
}

// runLivenessCheck pings a server and waits for an answer, a heartbeat or the end of its serving
// lease.
func (rs *Replicas) runLivenessCheck(ctx context.Context, id dfs.ServerID) checkOutcome {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	begun, answered := time.Now(), make(chan struct{})
	rs.background(func(context.Context) {
		if rs.pingUntilAnswered(ctx, id) {
			close(answered)
		}
	})
	heard := responsive
	if s, _, _ := rs.fleet.liveness(id); begun.Sub(s.HeardAt) >= 2*rs.cfg.HeartbeatInterval {
		heard = resumed
	}
	tick := time.NewTicker(max(time.Millisecond, rs.cfg.HeartbeatInterval/8)) // heartbeats do not signal changed, so poll
	defer tick.Stop()
	for {
		s, over, changed := rs.fleet.liveness(id)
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
func (rs *Replicas) pingUntilAnswered(ctx context.Context, id dfs.ServerID) bool {
	for !rpc.Answers(rs.ping(ctx, id)) {
		pause := time.NewTimer(pingRetryDelay)
		select {
		case <-pause.C:
		case <-ctx.Done():
			pause.Stop()
			return false
		}
	}
	return true
}

// pingRetryDelay is the delay after a failed ping.
const pingRetryDelay = 50 * time.Millisecond

// ping pings a server by id. The failure detector uses it too.
func (rs *Replicas) ping(ctx context.Context, id dfs.ServerID) error {
	conn, err := rs.chunkConn(id)
	if err != nil {
		return err
	}
	return ping(ctx, conn)
}

// liveness returns a server's state, and whether it is gone or silent with an expired serving
// lease. changed is closed when either may have changed, except through a heartbeat or the passing
// of time.
func (f *fleet) liveness(id dfs.ServerID) (s cluster.Server, over bool, changed <-chan struct{}) {
	f.mu.Lock()
	defer f.mu.Unlock()
	now := time.Now()
	s, _ = f.state.Lookup(id, now)
	mayBeLate := s.State == cluster.Live && now.Sub(s.HeardAt) < 3*f.gapLocked(id) // it is connected, and often late
	return s, !aliveNow(s, now) && !mayBeLate && !now.Before(f.state.ReadFenceAt(id, now)), f.changed
}

// frozenGap is the heartbeat interval from which a server counts as having been frozen or away.
// Such a gap says nothing about how busy it is.
const frozenGap = 3 * time.Second

// recordGapLocked records the interval between the last two heartbeats of a current registration.
func (f *fleet) recordGapLocked(s *registration) {
	f.gapSum -= s.gap
	s.gap -= s.gap / 32
	if gap := s.heardAt.Sub(s.prevHeardAt); gap < frozenGap {
		s.gap = max(s.gap, gap)
	}
	f.gapSum += s.gap
}

// gapLocked returns how long a server may be silent because its machine or the master is busy. That
// is its longest recent heartbeat interval, or the mean of these over all servers. The maximum
// would let one slow server among a thousand delay the detection of every failure.
func (f *fleet) gapLocked(id dfs.ServerID) time.Duration {
	gap := f.gapSum / time.Duration(max(1, len(f.registrations)))
	if s := f.registrations[id]; s != nil {
		gap = max(gap, s.gap)
	}
	return gap
}

// busy reports whether the heartbeats of either server have been so late that a timeout between
// them is weak evidence of a failure.
func (f *fleet) busy(a, b dfs.ServerID) bool {
	f.mu.Lock()
	defer f.mu.Unlock()
	return max(f.gapLocked(a), f.gapLocked(b)) >= recentFor/2
}
