package masters

import (
	"fmt"
	"sync"
	"time"

	"dfs/internal/meter"
	dfsv1 "dfs/proto/dfs/v1"
)

// statusEvery is the shortest period over which a client measures its load.
const statusEvery = 5 * time.Second

// Traffic is what the rest of the client contributes to its status.
type Traffic interface {
	// Transferred returns all bytes that the client has read from chunkservers and written to them.
	Transferred() (read, written int64)
	// Users returns the recent load of the client's users, the busiest first. It returns false if
	// the client works only for its own user.
	Users() (_ []meter.UserLoad, serves bool)
}

// statusSampler makes the status that a client sends with its keep-alive messages.
type statusSampler struct {
	mu                   sync.Mutex
	at                   time.Time           // guarded by mu, as are the other fields
	calls, read, written int64               // the totals at that time
	latest               *dfsv1.ClientStatus // never changed, only replaced
}

// Calls returns the number of attempted calls to the masters, without keep-alive messages.
func (m *Conn) Calls() int64 { return m.calls.Load() }

// status returns a new status if one is due. Otherwise it returns the latest one if again is set,
// or else nil.
func (m *Conn) status(again bool) *dfsv1.ClientStatus {
	s := &m.sampler
	s.mu.Lock()
	defer s.mu.Unlock()
	if m.cfg.Traffic == nil || time.Since(s.at) < statusEvery {
		if again {
			return s.latest
		}
		return nil
	}
	calls := m.Calls()
	read, written := m.cfg.Traffic.Transferred()
	s.latest = &dfsv1.ClientStatus{Machine: meter.CleanName(m.cfg.Machine), MountPoint: []byte(m.cfg.MountPoint)}
	if seconds := time.Since(s.at).Seconds(); !s.at.IsZero() {
		s.latest.Calls, s.latest.Read, s.latest.Written = float64(calls-s.calls)/seconds, float64(read-s.read)/seconds, float64(written-s.written)/seconds
	}
	users, serves := m.cfg.Traffic.Users()
	if !serves && m.cfg.MountPoint == "" {
		users = []meter.UserLoad{{User: fmt.Sprint(m.cfg.Caller.GetUid()), Requests: s.latest.GetCalls(), Read: s.latest.GetRead(), Written: s.latest.GetWritten()}}
	}
	for _, u := range users[:min(len(users), meter.MaxReportedUsers)] {
		s.latest.Users = append(s.latest.Users, &dfsv1.ClientStatus_User{Name: meter.CleanName(u.User), Requests: u.Requests, Read: u.Read, Written: u.Written})
	}
	s.at, s.calls, s.read, s.written = time.Now(), calls, read, written
	return s.latest
}
