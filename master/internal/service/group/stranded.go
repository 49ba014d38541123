package group

import "time"

// A client is stranded if it reaches a follower, but not the leader. That only gives a finding,
// because the fault may be the client's own, and must not move the leadership.

const (
	// strandedAfter is how long the reports must recur. A leader that has died is replaced sooner.
	strandedAfter = 10 * time.Second
	// strandedMemory is how long a report counts.
	strandedMemory = 45 * time.Second
)

// stranded has one client's reports about one leader.
type stranded struct {
	client, leader  string
	firstAt, lastAt time.Time
}

// record ignores other clients while one keeps reporting, because its address labels a metric.
func (s *stranded) record(client, leader string) {
	if leader != s.leader || time.Since(s.lastAt) > strandedMemory {
		*s = stranded{client: client, leader: leader, firstAt: time.Now()}
	}
	if client == s.client {
		s.lastAt = time.Now()
	}
}

// from returns a client that cannot reach the leader, or "".
func (s *stranded) from(leader string) string {
	if leader != s.leader || s.lastAt.Sub(s.firstAt) < strandedAfter || time.Since(s.lastAt) > strandedMemory {
		return ""
	}
	return s.client
}

// RecordStranded records that the client at an address cannot reach the leader.
func (n *Node) RecordStranded(client string) {
	_, leader := n.raft.Leader()
	n.survey.mu.Lock()
	defer n.survey.mu.Unlock()
	n.survey.stranded.record(client, leader)
}

// strandedEvidence returns what the followers have heard against the leader, or "".
func (all standings) strandedEvidence() (evidence string) {
	for _, s := range all {
		if client := s.GetStrandedClient(); client != "" {
			evidence = max(evidence, "the client at "+client+" cannot reach it")
		}
	}
	return evidence
}
