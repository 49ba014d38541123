package master

import (
	"strconv"
	"sync"
	"time"

	"dfs/internal/dfserr"
	"dfs/master/audit"
)

// strangersEvery is how often the audit log has a line about strangers, at most.
const strangersEvery = time.Minute

// noteTurnedAway counts a connection to the port for masters as a call that was refused.
func (m *Master) noteTurnedAway(host string) {
	if m.audit != nil {
		e := audit.Event{At: time.Now(), Addr: host}
		ended(&e, dfserr.ErrNoAccess)
		m.strangers.note(m.audit, e)
	}
}

// strangersNoted counts the calls that were refused to those who have shown no certificate that
// counts. Anybody can make any number of them, so they share a line: the first has one at once, and
// those that follow one a minute later.
type strangersNoted struct {
	mu    sync.Mutex
	calls int         // guarded by mu: without a line yet
	last  audit.Event // guarded by mu: the last one of them
	timer *time.Timer // guarded by mu: until the next line; nil: the next call has one
}

func (s *strangersNoted) note(log *audit.Log, e audit.Event) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.calls, s.last = s.calls+1, e
	if s.timer == nil {
		s.tellLocked(log)
	}
}

// tellLocked adds the line, if there is anything to tell.
func (s *strangersNoted) tellLocked(log *audit.Log) {
	if s.timer = nil; s.calls == 0 {
		return
	}
	e := s.last
	e.Op, e.Src, s.calls = "strangers", audit.Text(strconv.Itoa(s.calls)), 0
	log.Add(e)
	s.timer = time.AfterFunc(strangersEvery, func() {
		s.mu.Lock()
		defer s.mu.Unlock()
		s.tellLocked(log)
	})
}
