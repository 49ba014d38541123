package raftlog

import (
	"time"

	"github.com/hashicorp/raft"
)

// With three voters, one follower's answer confirms the leadership. Raft's VerifyLeader asks every
// follower, and passes through its main loop twice. A quorum check therefore begins with a single
// heartbeat of our own. This file only chooses whom to ask; confirm decides which answers count.

// echo is the latest heartbeat that a follower has answered.
type echo struct {
	target    raft.ServerAddress
	heartbeat raft.AppendEntriesRequest
	took      time.Duration
}

// minAskTimeout is the least time for which the leader waits for the nearest voter alone.
const minAskTimeout = 2 * time.Millisecond

func (t *peerTransport) recordEcho(id raft.ServerID, e echo) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.echoes[id] = e
}

// askNearest sends a heartbeat of term to the voter that answered its last one fastest, and returns
// how long to wait for the answer. It asks no voter if that may take longer than confirmTimeout. It
// does not choose a voter again before that has answered, so one that stops delays only one check.
func (t *peerTransport) askNearest(term uint64) (timeout time.Duration, asked bool) {
	r := t.raft.Load()
	if r.State() != raft.Leader { // a heartbeat would delay the election
		return 0, false
	}
	servers := r.GetConfiguration().Configuration().Servers
	t.mu.Lock()
	defer t.mu.Unlock()
	id, nearest := raft.ServerID(""), echo{took: confirmTimeout / 2}
	for _, s := range servers {
		if e, ok := t.echoes[s.ID]; ok && s.Suffrage == raft.Voter && e.heartbeat.Term == term && e.took < nearest.took {
			id, nearest = s.ID, e
		}
	}
	if id == "" {
		return 0, false
	}
	delete(t.echoes, id)
	t.sent++
	message := t.sent
	t.send(func() {
		var resp raft.AppendEntriesResponse
		sentAt := time.Now()
		// Raft's own heartbeats notice a failure or a newer term.
		if t.NetworkTransport.AppendEntries(id, nearest.target, &nearest.heartbeat, &resp) == nil && resp.Term == term {
			t.recordEcho(id, echo{nearest.target, nearest.heartbeat, time.Since(sentAt)})
			t.recordAck(id, term, message, func(matched uint64) uint64 { return matched })
		}
	})
	return min(max(minAskTimeout, 4*nearest.took), confirmTimeout), true
}
