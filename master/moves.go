package master

import (
	"sync"
	"sync/atomic"
	"time"

	"dfs/internal/dfserr"
)

// Masters at other addresses than their records name. One may have moved, or be a copy of a
// directory whose master still runs. A leader tells which, for it hears the old one or not. Without
// a leader the others first wait for one that the old one would help to elect, and then believe the
// move.

// leaderlessFor is for how long they wait.
const leaderlessFor = 5 * time.Second

// moves is what a master knows of that beside the records.
type moves struct {
	// welcome: another master takes this process for the master that it says it is, or it leads.
	// Until then it calls none for a vote.
	welcome atomic.Bool

	mu    sync.Mutex
	since time.Time       // guarded by mu: no leader has been known since; zero: one is
	moved map[string]move // guarded by mu; by master
}

// move holds while a master's record has the old address.
type move struct{ from, to string }

// noteLeader notes whether a leader is known.
func (v *moves) noteLeader(known bool) {
	v.mu.Lock()
	defer v.mu.Unlock()
	if known {
		v.since = time.Time{}
	} else if v.since.IsZero() {
		v.since = time.Now()
	}
}

// at returns where a master is whose record has an address.
func (v *moves) at(id, recorded string) string {
	v.mu.Lock()
	defer v.mu.Unlock()
	if m, ok := v.moved[id]; ok && m.from == recorded {
		return m.to
	}
	delete(v.moved, id)
	return recorded
}

// believe notes a move, unless a leader may yet come without that.
func (v *moves) believe(id string, m move) bool {
	v.mu.Lock()
	defer v.mu.Unlock()
	if v.since.IsZero() || time.Since(v.since) < leaderlessFor {
		return false
	}
	if v.moved == nil {
		v.moved = map[string]move{}
	}
	v.moved[id] = m
	return true
}

// raftAddr returns where to call another master, "" when that is not known, or not to be done yet.
func (m *Master) raftAddr(id string) string {
	if !m.moves.welcome.Load() {
		return ""
	}
	return m.moves.at(id, byName(m.addresses())[id].GetRaftAddr())
}

// hearOf answers an announcement while this master does not lead: ErrNotLeader welcomes the caller.
func (m *Master) hearOf(id, addr string) error {
	recorded := byName(m.addresses())[id].GetRaftAddr()
	if recorded == "" || m.moves.at(id, recorded) == addr {
		return m.notLeading()
	}
	if !m.moves.believe(id, move{recorded, addr}) {
		return dfserr.Errorf(dfserr.ErrUnavailable, "master %s is known at %s, not at %s", id, recorded, addr)
	}
	m.log.Warn("no master leads, and one is at another address now", "master", id, "was", recorded, "is", addr)
	return m.notLeading()
}
