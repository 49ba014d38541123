package chunkserver

import (
	"context"
	"sync"
	"sync/atomic"
	"time"

	"dfs/internal/async"
	"dfs/internal/boottime"
	"dfs/internal/dfserr"
)

// servingState is a snapshot of the serving lease.
type servingState struct {
	period uint64           // grows after every gap between leases; 0: never had a lease
	until  boottime.Instant // when the lease expires
}

// serving is the server's serving lease. Readers take an immutable snapshot.
type serving struct {
	boot  *boottime.Clock
	state atomic.Pointer[servingState]

	mu      sync.Mutex
	granted async.Broadcast // guarded by mu; notified at the next grant or refusal
	refused error           // guarded by mu: the masters' refusal; the next grant clears it
}

func newServing(boot *boottime.Clock) *serving {
	s := &serving{boot: boot}
	s.state.Store(&servingState{})
	return s
}

// current returns the serving period, and whether the lease holds at now.
func (s *serving) current(now boottime.Instant) (uint64, bool) {
	st := s.state.Load()
	return st.period, now.Before(st.until)
}

// holds reports whether the given period is still current at now.
func (s *serving) holds(period uint64, now boottime.Instant) bool {
	p, ok := s.current(now)
	return ok && p == period
}

// grant records the lease from the reply to a heartbeat sent at sentAt, minus a margin for clock
// drift. A new period begins if the previous lease has expired. One also begins with the first
// grant on a stream, because a new master may not know which replicas its predecessor has removed
// from configurations.
func (s *serving) grant(sentAt boottime.Instant, lease time.Duration, first bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	now, old := s.boot.Now(), s.state.Load()
	next := servingState{period: old.period, until: sentAt.Add(lease - lease/16)}
	if !now.Before(next.until) {
		if first {
			s.state.Store(&servingState{period: old.period})
		}
		return
	}
	if first || !now.Before(old.until) {
		next.period++
	} else if next.until.Before(old.until) {
		next.until = old.until
	}
	s.state.Store(&next)
	s.refused = nil
	s.wakeLocked()
}

// wakeLocked wakes the callers of wait.
func (s *serving) wakeLocked() {
	s.granted.Notify()
}

// end ends the lease immediately.
func (s *serving) end() {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.state.Store(&servingState{period: s.state.Load().period})
}

// refuse ends the lease and makes wait fail at once, because the masters no longer accept this
// chunkserver.
func (s *serving) refuse(err error) {
	s.end()
	s.mu.Lock()
	defer s.mu.Unlock()
	s.refused = err
	s.wakeLocked()
}

// wait returns the current period, waiting for a lease until ctx ends or for at most limit.
func (s *serving) wait(ctx context.Context, limit time.Duration) (uint64, error) {
	if p, ok := s.current(s.boot.Now()); ok {
		return p, nil
	}
	t := time.NewTimer(limit)
	defer t.Stop()
	for {
		s.mu.Lock()
		granted, refused := s.granted.Next(), s.refused
		s.mu.Unlock()
		if p, ok := s.current(s.boot.Now()); ok {
			return p, nil
		}
		if refused != nil {
			return 0, dfserr.Errorf(dfserr.ErrUnavailable, "chunkserver cannot get a serving lease: %v", refused)
		}
		select {
		case <-granted:
		case <-t.C:
			return 0, dfserr.Errorf(dfserr.ErrUnavailable, "chunkserver has no serving lease from a master")
		case <-ctx.Done():
			return 0, dfserr.Errorf(ctx.Err(), "wait for a serving lease")
		}
	}
}
