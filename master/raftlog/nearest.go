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

func (o *peerTransport) recordEcho(id raft.ServerID, e echo) {
	o.mu.Lock()
	defer o.mu.Unlock()
	o.echoes[id] = e
}

// askNearest sends a heartbeat of term to the voter that answered its last one fastest, and returns
// how long to wait for the answer. It asks nobody if that may take longer than confirmTimeout. It
// does not choose a voter again before that has answered, so one that stops delays only one check.
func (o *peerTransport) askNearest(term uint64) (timeout time.Duration, asked bool) {
	r := o.raft.Load()
	if r.State() != raft.Leader { // a heartbeat would delay the election
		return 0, false
	}
	servers := r.GetConfiguration().Configuration().Servers
	o.mu.Lock()
	defer o.mu.Unlock()
	id, nearest := raft.ServerID(""), echo{took: confirmTimeout / 2}
	for _, s := range servers {
		if e, ok := o.echoes[s.ID]; ok && s.Suffrage == raft.Voter && e.heartbeat.Term == term && e.took < nearest.took {
			id, nearest = s.ID, e
		}
	}
	if id == "" {
		return 0, false
	}
	delete(o.echoes, id)
	o.sent++
	message := o.sent
	o.send(func() {
		var resp raft.AppendEntriesResponse
		sentAt := time.Now()
		// Raft's own heartbeats notice a failure or a newer term.
		if o.NetworkTransport.AppendEntries(id, nearest.target, &nearest.heartbeat, &resp) == nil && resp.Term == term {
			o.recordEcho(id, echo{nearest.target, nearest.heartbeat, time.Since(sentAt)})
			o.recordAck(id, term, message, func(matched uint64) uint64 { return matched })
		}
	})
	return min(max(minAskTimeout, 4*nearest.took), confirmTimeout), true
}
