package raftlog

import (
	"context"
	"errors"
	"slices"
	"time"

	"github.com/hashicorp/raft"

	"dfs/internal/dfs"
	"dfs/internal/dfserr"
)

// Member is a master of the group, as the leader knows it.
type Member struct {
	ID          string
	Voter       bool
	Last        dfs.Index // the index up to which its log is known to match the leader's
	LastContact time.Time // time of its last reply in this term; zero: none yet
}

// Members returns the members of the group. Their progress and contact times are meaningful only on
// the leader.
func (n *Node) Members() []Member {
	var all []Member
	for _, s := range n.raft.GetConfiguration().Configuration().Servers {
		m := Member{ID: string(s.ID), Voter: s.Suffrage == raft.Voter}
		if m.ID == n.cfg.ID {
			m.Last, m.LastContact = n.Last(), time.Now()
		} else if h := n.trans.lastAck(s.ID); h.term == n.raft.CurrentTerm() {
			m.Last, m.LastContact = h.matched, h.at
		}
		all = append(all, m)
	}
	return all
}

// Add makes the leader add a master as a non-voter, which receives the state and the log. It leaves
// an existing member unchanged.
func (n *Node) Add(ctx context.Context, id string) error {
	if slices.ContainsFunc(n.Members(), func(m Member) bool { return m.ID == id }) {
		return nil
	}
	// In groups created by earlier builds, the first master's Raft address is the port of its first
	// start rather than its id.
	for _, s := range n.raft.GetConfiguration().Configuration().Servers {
		if s.ID == raft.ServerID(n.cfg.ID) && s.Address != raft.ServerAddress(s.ID) {
			if err := n.change(ctx, n.raft.AddVoter(s.ID, raft.ServerAddress(s.ID), 0, 0)); err != nil {
				return err
			}
		}
	}
	return n.change(ctx, n.raft.AddNonvoter(raft.ServerID(id), raft.ServerAddress(id), 0, 0))
}

// Promote promotes a member to a voter.
func (n *Node) Promote(ctx context.Context, id string) error {
	return n.change(ctx, n.raft.AddVoter(raft.ServerID(id), raft.ServerAddress(id), 0, 0))
}

// Demote demotes a member to a non-voter.
func (n *Node) Demote(ctx context.Context, id string) error {
	return n.change(ctx, n.raft.DemoteVoter(raft.ServerID(id), 0, 0))
}

// Remove removes a member from the group.
func (n *Node) Remove(ctx context.Context, id string) error {
	return n.change(ctx, n.raft.RemoveServer(raft.ServerID(id), 0, 0))
}

// change waits for a membership change to finish.
func (n *Node) change(ctx context.Context, f raft.Future) error {
	done := make(chan error, 1)
	go func() { done <- f.Error() }() // ends when the node closes, at the latest
	select {
	case err := <-done:
		if errors.Is(err, raft.ErrNotLeader) || errors.Is(err, raft.ErrLeadershipLost) {
			return n.notLeading()
		}
		return n.translate(err)
	case <-ctx.Done():
		return dfserr.Errorf(ctx.Err(), "change the group of masters")
	}
}
