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

// silences are the questions about servers that are under way: many chunks have the same one.
type silences struct {
	mu sync.Mutex
	m  map[dfs.ServerID]*silence // guarded by mu
}

// silence is a question about a server; outcome may be read once done is closed.
type silence struct {
	done    chan struct{}
	outcome whereabouts
}

// whereabouts says what became of a server that somebody could not reach.
type whereabouts uint8

const (
	present  whereabouts = iota // it answers
	returned                    // it answers again, and had missed heartbeats: it was frozen, or very busy
	stopped                     // it serves nobody any more
)

// seek finds out where a server is. It has stopped when its process is gone, or when it has neither
// sent a heartbeat nor answered since the call began, and its serving lease is over. So what is
// decided by that takes effect at once, and a server that is back before keeps its place.
func (rs *Replicas) seek(ctx context.Context, id dfs.ServerID) whereabouts {
	rs.silences.mu.Lock()
	s := rs.silences.m[id]
	if s == nil {
		s = &silence{done: make(chan struct{})}
		if rs.silences.m == nil {
			rs.silences.m = map[dfs.ServerID]*silence{}
		}
		rs.silences.m[id] = s
		rs.background(func(ctx context.Context) {
			s.outcome = rs.listen(ctx, id)
			rs.silences.mu.Lock()
			delete(rs.silences.m, id)
			rs.silences.mu.Unlock()
			close(s.done)
		})
	}
	rs.silences.mu.Unlock()
	select {
	case <-s.done:
		return s.outcome
	case <-ctx.Done():
	case <-rs.ctx.Done(): // nobody may listen
	}
	return present
}

// listen asks a server and waits for its word, or for the end of its serving lease.
func (rs *Replicas) listen(ctx context.Context, id dfs.ServerID) whereabouts {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	begun, answered := time.Now(), make(chan struct{})
	rs.background(func(context.Context) {
		if rs.answersSoon(ctx, id) {
			close(answered)
		}
	})
	heard := present
	if s, _, _ := rs.fleet.standing(id); begun.Sub(s.HeardAt) >= 2*rs.cfg.HeartbeatInterval {
		heard = returned
	}
	tick := time.NewTicker(max(time.Millisecond, rs.cfg.HeartbeatInterval/8)) // heartbeats wake nobody
	defer tick.Stop()
	for {
		s, over, changed := rs.fleet.standing(id)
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
			return present
		}
	}
}

// answersSoon asks a server whether it is there until there is an answer or ctx ends.
func (rs *Replicas) answersSoon(ctx context.Context, id dfs.ServerID) bool {
	for !rpc.Answers(rs.greet(ctx, id)) {
		pause := time.NewTimer(greetPause)
		select {
		case <-pause.C:
		case <-ctx.Done():
			pause.Stop()
			return false
		}
	}
	return true
}

// greetPause is how long after a failure a server is asked again.
const greetPause = 50 * time.Millisecond

// greet is greet for the vigil.
func (rs *Replicas) greet(ctx context.Context, id dfs.ServerID) error {
	conn, err := rs.chunkConn(id)
	if err != nil {
		return err
	}
	return greet(ctx, conn)
}

// standing returns what is known about a server, whether it is gone or silent and its serving lease
// over, and what is closed when either may have changed but by a heartbeat or by time.
func (f *fleet) standing(id dfs.ServerID) (s cluster.Server, over bool, changed <-chan struct{}) {
	f.mu.Lock()
	defer f.mu.Unlock()
	now := time.Now()
	s, _ = f.state.Lookup(id, now)
	patient := s.State == cluster.Live && now.Sub(s.HeardAt) < 3*f.gapLocked() // it has its connection, and all are late
	return s, !aliveNow(s, now) && !patient && !now.Before(f.state.ReadFenceAt(id, now)), f.changed
}
