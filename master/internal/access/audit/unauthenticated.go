package audit

import (
	"strconv"
	"sync"
	"time"

	"dfs/internal/dfserr"
	"dfs/internal/event"
)

// unauthenticatedLogEvery is the minimum time between audit lines about unauthenticated peers.
const unauthenticatedLogEvery = time.Minute

// RejectedConn counts a rejected connection to the Raft port as a refused call. It does nothing
// on a nil Log.
func (l *Log) RejectedConn(host string) {
	if l != nil {
		e := event.Event{At: time.Now(), Addr: host}
		setOutcome(&e, dfserr.ErrNoAccess)
		l.unauthenticated.record(l, e)
	}
}

// unauthenticatedCalls counts the refused calls of peers without a valid certificate. Any host can
// make any number of them, so they share audit lines: the first is logged immediately, and those
// that follow are summed up a minute later.
type unauthenticatedCalls struct {
	mu    sync.Mutex
	calls int         // guarded by mu: not logged yet
	last  event.Event // guarded by mu: the last one of them
	timer *time.Timer // guarded by mu: until the next line; nil: the next call is logged immediately
}

func (s *unauthenticatedCalls) record(log *Log, e event.Event) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.calls, s.last = s.calls+1, e
	if s.timer == nil {
		s.flushLocked(log)
	}
}

// flushLocked logs the counted calls, if there are any.
func (s *unauthenticatedCalls) flushLocked(log *Log) {
	if s.timer = nil; s.calls == 0 {
		return
	}
	e := s.last
	e.Op, e.Src, s.calls = "strangers", event.Text(strconv.Itoa(s.calls)), 0
	log.Add(e)
	s.timer = time.AfterFunc(unauthenticatedLogEvery, func() {
		s.mu.Lock()
		defer s.mu.Unlock()
		s.flushLocked(log)
	})
}
