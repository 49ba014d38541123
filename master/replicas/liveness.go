package replicas

import (
	"context"
	"sync"
	"time"

	"dfs/internal/dfs"
	"dfs/internal/rpc"
	"dfs/master/cluster"
)

// Whether a chunkserver that others cannot reach has stopped (docs/adr/0012-giving-up-replicas.md).

// livenessChecks are the questions about servers that are under way: many chunks have the same one.
type livenessChecks struct {
	mu sync.Mutex
	m  map[dfs.ServerID]*livenessCheck // guarded by mu
}

// livenessCheck is a question about a server; outcome may be read once done is closed.
type livenessCheck struct {
	done    chan struct{}
	outcome checkOutcome
}

// checkOutcome says what became of a server that somebody could not reach.
type checkOutcome uint8

const (
	responsive checkOutcome = iota // it answers
	resumed                        // it answers again, and had missed heartbeats: it was frozen, or very busy
	stopped                        // it serves nobody any more
)

// checkLiveness finds out where a server is. It has stopped when its process is gone, or when it has neither
// sent a heartbeat nor answered since the call began, and its serving lease is over. So what is
// decided by that takes effect at once, and a server that is back before keeps its place.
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
	case <-rs.ctx.Done(): // nobody may listen
	}
	return responsive
}

// runLivenessCheck asks a server and waits for its word, or for the end of its serving lease.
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
	tick := time.NewTicker(max(time.Millisecond, rs.cfg.HeartbeatInterval/8)) // heartbeats wake nobody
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

// pingUntilAnswered asks a server whether it is there until there is an answer or ctx ends.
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

// pingRetryDelay is how long after a failure a server is asked again.
const pingRetryDelay = 50 * time.Millisecond

// ping is greet for the vigil.
func (rs *Replicas) ping(ctx context.Context, id dfs.ServerID) error {
	conn, err := rs.chunkConn(id)
	if err != nil {
		return err
	}
	return ping(ctx, conn)
}

// liveness returns what is known about a server, whether it is gone or silent and its serving lease
// over, and what is closed when either may have changed but by a heartbeat or by time.
func (f *fleet) liveness(id dfs.ServerID) (s cluster.Server, over bool, changed <-chan struct{}) {
	f.mu.Lock()
	defer f.mu.Unlock()
	now := time.Now()
	s, _ = f.state.Lookup(id, now)
	mayBeLate := s.State == cluster.Live && now.Sub(s.HeardAt) < 3*f.gapLocked() // it has its connection, and all are late
	return s, !aliveNow(s, now) && !mayBeLate && !now.Before(f.state.ReadFenceAt(id, now)), f.changed
}
