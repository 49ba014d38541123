package group

import (
	"sync"
	"sync/atomic"
	"time"

	"dfs/internal/dfserr"
	dfsv1 "dfs/proto/dfs/v1"
)

// A master that runs at another address than its record names has either moved, or is a clone of
// one that may still run (docs/design/masters.md). It takes no part in Raft until another
// master has welcomed it:
//
//   - A leader welcomes it if the old address is silent (admit.go).
//   - Without a leader, a master that is itself at its recorded address welcomes one such master,
//     after it has given the original time to elect a leader.
//
// So clones cannot welcome each other, and moving two masters at once takes 'dfs relocate'.

const (
	// moveDelay is how long a move must be announced, without a leader, before it is accepted.
	moveDelay = 5 * time.Second
	// moveMemory is how long an announced move counts after its last announcement.
	moveMemory = 3 * time.Second
)

// moves is what a master knows about addresses beyond the records.
type moves struct {
	// welcome is set once another master has accepted this process under its id, or it leads. Until
	// then it dials no other master's Raft port.
	welcome atomic.Bool
	// refused is set if the last leader that answered refused this master. It then accepts no move.
	refused atomic.Bool

	mu         sync.Mutex
	leaderless time.Time        // guarded by mu: since when; zero while a leader is known
	announced  map[string]*move // guarded by mu; by master
}

// move is an announced change of address. It applies while the master's record has the old address.
type move struct {
	from, to    string // Raft addresses
	elsewhere   bool   // the address for clients differs too; otherwise it is only another Raft port
	first, last time.Time
	accepted    bool
}

// setLeaderKnown records whether a leader is known.
func (v *moves) setLeaderKnown(known bool) {
	v.mu.Lock()
	defer v.mu.Unlock()
	if known {
		v.leaderless = time.Time{}
	} else if v.leaderless.IsZero() {
		v.leaderless = time.Now()
	}
}

// at returns a master's Raft address: the target of an accepted move, or else the recorded one.
func (v *moves) at(id, recorded string) string {
	v.mu.Lock()
	defer v.mu.Unlock()
	m := v.announced[id]
	switch {
	case m == nil:
	case m.from != recorded:
		delete(v.announced, id)
	case m.accepted:
		return m.to
	}
	return recorded
}

// consider records an announced move and decides whether to accept it. second names another master
// that has moved too.
func (v *moves) consider(id string, m move) (accepted bool, second string) {
	v.mu.Lock()
	defer v.mu.Unlock()
	now := time.Now()
	m.first, m.last = now, now
	if before := v.announced[id]; before != nil && before.to == m.to && now.Sub(before.last) < moveMemory {
		m.first = before.first
	}
	if v.announced == nil {
		v.announced = map[string]*move{}
	}
	v.announced[id] = &m
	for other, o := range v.announced {
		if other != id && m.elsewhere && o.elsewhere && !o.accepted && now.Sub(o.last) < moveMemory {
			return false, other
		}
	}
	waited := !v.leaderless.IsZero() && now.Sub(v.leaderless) >= moveDelay && now.Sub(m.first) >= moveDelay
	m.accepted = waited || m.from == "" // after a relocation no address is known yet
	return m.accepted, ""
}

// RaftAddr returns another master's Raft address, or "" if it is unknown or must not be dialed yet.
func (n *Node) RaftAddr(id string) string {
	if !n.moves.welcome.Load() {
		return ""
	}
	return n.moves.at(id, ByName(n.Addresses())[id].GetRaftAddr())
}

// AnswerAnnouncement handles an announcement on a follower. ErrNotLeader welcomes the caller.
func (n *Node) AnswerAnnouncement(id string, announced *dfsv1.MasterRecord) error {
	recorded := ByName(n.Addresses())[id]
	if n.moves.at(id, recorded.GetRaftAddr()) == announced.GetRaftAddr() {
		return n.NotLeader()
	}
	next := move{from: recorded.GetRaftAddr(), to: announced.GetRaftAddr()}
	next.elsewhere = next.from != "" && recorded.GetAddr() != announced.GetAddr()
	notYet := dfserr.Redirected(dfserr.Errorf(dfserr.ErrUnavailable,
		"master %s is registered at %s, not at %s", id, recorded.GetAddr(), announced.GetAddr()), n.redirect())
	switch {
	case n.LeaderKnown() && next.from == "":
		return n.NotLeader()
	case n.LeaderKnown() || n.moves.refused.Load() && n.atRecordedAddress():
		return notYet
	case next.elsewhere && !n.atRecordedAddress():
		return movedTogether(id, n.raft.ID())
	}
	accepted, second := n.moves.consider(id, next)
	switch {
	case second != "":
		return movedTogether(id, second)
	case !accepted:
		return notYet
	case next.from != "":
		n.Log.Warn("no leader, and a master has a new address", "master", id, "from", next.from, "to", next.to)
	}
	if n.atRecordedAddress() { // the caller may be the only other master that runs
		n.moves.welcome.Store(true)
	}
	return n.NotLeader()
}

// relocateAdvice ends the error message for masters that cannot move automatically.
const relocateAdvice = "Stop the servers, and run 'dfs relocate ADDRESS,ADDRESS,ADDRESS' with the masters' addresses on each machine. " +
	"If these machines are clones, run it on the clones only"

func movedTogether(a, b string) error {
	return dfserr.Errorf(dfserr.ErrServerConflict, "masters %s and %s both have new addresses, so they may be clones. %s",
		min(a, b), max(a, b), relocateAdvice)
}
