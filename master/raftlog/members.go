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
	ID    string
	Voter bool
	Last  dfs.Index // up to where its log is known to equal the leader's
	Heard time.Time // when it last answered in this term, the zero time: not yet
}

// Members returns the group. What other nodes than the leader say of Last and Heard means nothing.
func (n *Node) Members() []Member {
	var all []Member
	for _, s := range n.raft.GetConfiguration().Configuration().Servers {
		m := Member{ID: string(s.ID), Voter: s.Suffrage == raft.Voter}
		if m.ID == n.cfg.ID {
			m.Last, m.Heard = n.Last(), time.Now()
		} else if h := n.trans.lastAck(s.ID); h.term == n.raft.CurrentTerm() {
			m.Last, m.Heard = h.matched, h.at
		}
		all = append(all, m)
	}
	return all
}

// Add has the leader take another master in, which gets a copy of everything and does not vote yet.
// One that is there already keeps what it has.
func (n *Node) Add(ctx context.Context, id string) error {
	if slices.ContainsFunc(n.Members(), func(m Member) bool { return m.ID == id }) {
		return nil
	}
	// In groups of earlier builds the first master has the port of its first start for an address.
	for _, s := range n.raft.GetConfiguration().Configuration().Servers {
		if s.ID == raft.ServerID(n.cfg.ID) && s.Address != raft.ServerAddress(s.ID) {
			if err := n.change(ctx, n.raft.AddVoter(s.ID, raft.ServerAddress(s.ID), 0, 0)); err != nil {
				return err
			}
		}
	}
	return n.change(ctx, n.raft.AddNonvoter(raft.ServerID(id), raft.ServerAddress(id), 0, 0))
}

// GiveVote makes a member a voter.
func (n *Node) GiveVote(ctx context.Context, id string) error {
	return n.change(ctx, n.raft.AddVoter(raft.ServerID(id), raft.ServerAddress(id), 0, 0))
}

// TakeVote leaves a member without a vote.
func (n *Node) TakeVote(ctx context.Context, id string) error {
	return n.change(ctx, n.raft.DemoteVoter(raft.ServerID(id), 0, 0))
}

// Remove ends a membership.
func (n *Node) Remove(ctx context.Context, id string) error {
	return n.change(ctx, n.raft.RemoveServer(raft.ServerID(id), 0, 0))
}

// change waits for a change of the group.
func (n *Node) change(ctx context.Context, f raft.Future) error {
	done := make(chan error, 1)
	go func() { done <- f.Error() }() // ends with the node at the latest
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
