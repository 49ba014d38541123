package master

import (
	"strconv"
	"sync"
	"time"

	"dfs/internal/dfserr"
	"dfs/master/audit"
)

// unauthenticatedLogEvery is how often the audit log has a line about strangers, at most.
const unauthenticatedLogEvery = time.Minute

// auditRejectedConn counts a connection to the port for masters as a call that was refused.
func (m *Master) auditRejectedConn(host string) {
	if m.audit != nil {
		e := audit.Event{At: time.Now(), Addr: host}
		setOutcome(&e, dfserr.ErrNoAccess)
		m.unauthenticated.record(m.audit, e)
	}
}

// unauthenticatedCalls counts the calls that were refused to those who have shown no certificate that
// counts. Anybody can make any number of them, so they share a line: the first has one at once, and
// those that follow one a minute later.
type unauthenticatedCalls struct {
	mu    sync.Mutex
	calls int         // guarded by mu: without a line yet
	last  audit.Event // guarded by mu: the last one of them
	timer *time.Timer // guarded by mu: until the next line; nil: the next call has one
}

func (s *unauthenticatedCalls) record(log *audit.Log, e audit.Event) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.calls, s.last = s.calls+1, e
	if s.timer == nil {
		s.flushLocked(log)
	}
}

// flushLocked adds the line, if there is anything to tell.
func (s *unauthenticatedCalls) flushLocked(log *audit.Log) {
	if s.timer = nil; s.calls == 0 {
		return
	}
	e := s.last
	e.Op, e.Src, s.calls = "strangers", audit.Text(strconv.Itoa(s.calls)), 0
	log.Add(e)
	s.timer = time.AfterFunc(unauthenticatedLogEvery, func() {
		s.mu.Lock()
		defer s.mu.Unlock()
		s.flushLocked(log)
	})
}
