package group

import (
	"cmp"
	"context"
	"slices"
	"time"

	"dfs/master/raftlog"
	dfsv1 "dfs/proto/dfs/v1"
)

// A handover is a transfer of the leadership by a leader that is slow or cut off. This file decides
// when one is due, and chooses the successor for all transfers (docs/design/masters.md).

const (
	// holdTime is how long a slow leader stays after another master's transfer, and how long a
	// master gets no handover after its own.
	holdTime = 10 * time.Minute
	// slowHoldTime replaces the latter for the handover of a slow leader, so that slowness which
	// comes with the leadership does not send it round the group.
	slowHoldTime = 24 * time.Hour
	// handoverRetry is the least time between two attempts, each of which may pause the commits.
	handoverRetry = 30 * time.Second
	// electionSync is the longest sync with which a master votes in time. A vote takes four syncs,
	// and an election times out after 300 to 600 ms.
	electionSync = 100 * time.Millisecond
)

// history says when this process last gave the leadership away.
type history struct {
	transferAt time.Time // for any reason
	handoverAt time.Time
	attemptAt  time.Time // of a handover
}

// stamp sets a field of s.history to now, unless it is less than gap old.
func (s *survey) stamp(at *time.Time, gap time.Duration) (done bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if done = time.Since(*at) >= gap; done {
		*at = time.Now()
	}
	return done
}

// best returns the fastest of the candidates that are not cut off, or "". One without vitals counts
// as fast.
func (all standings) best(candidates []string) string {
	candidates = slices.DeleteFunc(slices.Clone(candidates), func(id string) bool { return all[id].cutOff.evidence != "" })
	if len(candidates) == 0 {
		return ""
	}
	return slices.MinFunc(candidates, func(a, b string) int { return cmp.Compare(all[a].commitTime(), all[b].commitTime()) })
}

// successor returns the candidate to which the leader should hand over now, or "".
func (all standings) successor(leader string, candidates []string) string {
	hold := holdTime
	if !all[leader].cutOff.acute() {
		sinceTransfer, _, _ := all.span(leader, standing.GetSinceTransferNs)
		_, sync, _ := all.span(leader, standing.GetSyncNs)
		if !all[leader].slowest.acute() || sinceTransfer < int64(holdTime) || sync > int64(electionSync) {
			return ""
		}
		hold = slowHoldTime
	}
	return all.best(slices.DeleteFunc(slices.Clone(candidates), func(id string) bool {
		return all[id].GetSinceHandoverNs() < int64(hold) || all[id].cutOff.shown
	}))
}

// candidates returns the other voters that answer this leader, and would not pass the leadership on
// because of a full disk or a diverged state.
func (n *Node) candidates(records map[string]*dfsv1.MasterRecord) (ids []string) {
	for _, m := range n.voters() {
		if m.ID != n.raft.ID() && time.Since(m.LastContact) < upToDateWithin && !records[m.ID].GetFull() && m.ID != divergedMaster(records) {
			ids = append(ids, m.ID)
		}
	}
	return ids
}

// checkImpairment hands over if that is due. A new leader first waits to hear whether its
// predecessor has made a transfer.
func (l *Leader) checkImpairment(ctx context.Context, records map[string]*dfsv1.MasterRecord) error {
	s, all := &l.self.survey, l.self.standings()
	cutOff := all[l.Raft.ID()].cutOff
	l.CutOff.Store(cutOff.shown && cutOff.score < maxScore) // it ends even if no master can take over
	to := all.successor(l.Raft.ID(), l.self.candidates(records))
	if to == "" || time.Since(l.Started) < 2*vitalsMemory || !l.Raft.IsLeader() || !s.stamp(&s.history.attemptAt, handoverRetry) {
		return nil
	}
	l.Log.Warn("this master is slow or cut off; transferring leadership", "evidence", all[l.Raft.ID()].impairment(), "to", records[to].GetAddr())
	err := l.self.Transfer(ctx, to)
	if err == nil || !l.Raft.IsLeader() {
		s.stamp(&s.history.handoverAt, 0)
	}
	return err
}

// Transfer is raftlog.Node.TransferLeadership, but "" avoids a follower that is slow or cut off.
func (n *Node) Transfer(ctx context.Context, id string) error {
	all := n.standings()
	if id == "" && slices.ContainsFunc(n.voters(), func(m raftlog.Member) bool { return all[m.ID].impairment() != "" }) {
		id = all.best(n.candidates(ByName(n.Addresses())))
	}
	err := n.raft.TransferLeadership(ctx, id)
	if err == nil || !n.raft.IsLeader() { // ctx may end with the term
		n.survey.stamp(&n.survey.history.transferAt, 0)
	}
	return err
}
