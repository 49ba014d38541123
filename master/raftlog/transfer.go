package raftlog

import (
	"context"
	"slices"
	"time"

	"github.com/hashicorp/raft"

	"dfs/internal/dfs"
	"dfs/internal/dfserr"
)

// Leadership transfer (section 3.10 of Ongaro's dissertation). Raft's own LeadershipTransfer is not
// used: it waits for the target without a timeout while it refuses all proposals, and its flag can
// outlive the term, so that the node never serves again (hashicorp/raft#696). Here a transfer has
// no state in Raft at all: it delays the proposer, and sends one TimeoutNow message.

const (
	// catchUpTimeout is how long a target may take to answer and catch up. Proposals continue
	// meanwhile.
	catchUpTimeout = time.Second
	// transferPoll is how often a transfer checks whether its next step is due.
	transferPoll = 2 * time.Millisecond
)

// transfer is a request to the proposer.
type transfer struct {
	to   raft.ServerID
	term uint64
	done chan error // buffered
}

// TransferLeadership transfers the leadership to another voter; "" means the first one that is up
// to date. It returns nil once this node follows another leader. ErrBusy means that the target did
// not take over in time and this node is still the leader. ErrNotLeader means that this node is not
// the leader.
func (n *Node) TransferLeadership(ctx context.Context, id string) error {
	if !n.IsLeader() {
		return n.notLeading()
	}
	t := &transfer{term: n.Term(), done: make(chan error, 1)}
	candidates := slices.DeleteFunc(n.Members(), func(m Member) bool {
		return !m.Voter || m.ID == n.cfg.ID || id != "" && m.ID != id
	})
	if len(candidates) == 0 {
		return dfserr.Errorf(dfserr.ErrBusy, "no other voting master can take over")
	}
	requestSeq, last := n.trans.next(), n.Last()
	ready := pollUntil(ctx, catchUpTimeout, func() bool {
		return slices.ContainsFunc(candidates, func(m Member) bool {
			t.to = raft.ServerID(m.ID)
			h := n.trans.lastAck(t.to)
			return h.term == t.term && h.message > requestSeq && h.matched >= last
		}) || !n.IsLeader()
	})
	if !ready || !n.IsLeader() {
		return n.transferFailed(ctx, t, "is unreachable or lags behind")
	}
	select {
	case n.transfers <- t:
	case <-ctx.Done():
		return ctx.Err()
	case <-n.intake.Done():
		return errClosed()
	}
	select {
	case err := <-t.done:
		return err
	case <-ctx.Done():
		return ctx.Err()
	}
}

// transfer runs on the proposer's goroutine, so no proposal enters the log meanwhile. Afterwards
// the queued proposals are committed here, or refused with ErrNotLeader.
func (n *Node) transfer(t *transfer) error {
	if err := n.raft.Barrier(0).Error(); err != nil { // waits for every proposal that Raft has accepted
		return n.notLeading()
	}
	hasAll := pollUntil(n.intake, n.cfg.Heartbeat, func() bool {
		h := n.trans.lastAck(t.to)
		return h.term == t.term && h.matched >= dfs.Index(n.raft.LastIndex())
	})
	if !hasAll || n.Term() != t.term {
		return n.transferFailed(n.intake, t, "does not store new entries")
	}
	go func() { // ends when the transport closes, at the latest
		if err := n.trans.TimeoutNow(t.to, raft.ServerAddress(t.to), timeoutNow(), &raft.TimeoutNowResponse{}); err != nil {
			n.cfg.Logger.Debug("the target of a leadership transfer did not answer", "master", t.to, "error", err)
		}
	}()
	succeeded := pollUntil(n.intake, 2*n.cfg.Heartbeat, func() bool {
		_, leader := n.Leader()
		return leader != "" && leader != n.cfg.ID
	})
	if !succeeded {
		return n.transferFailed(n.intake, t, "did not win an election in time")
	}
	return nil
}

func (n *Node) transferFailed(ctx context.Context, t *transfer, why string) error {
	switch {
	case ctx.Err() != nil:
		return dfserr.Errorf(ctx.Err(), "transfer leadership to master %s", t.to)
	case !n.IsLeader() || n.Term() != t.term:
		return n.notLeading()
	}
	return dfserr.Errorf(dfserr.ErrBusy, "master %s %s", t.to, why)
}

// timeoutNow returns the message that makes a voter start an election at once.
func timeoutNow() *raft.TimeoutNowRequest {
	return &raft.TimeoutNowRequest{RPCHeader: raft.RPCHeader{ProtocolVersion: raft.ProtocolVersionMax}}
}

// pollUntil reports whether a condition becomes true before the timeout or the end of ctx. Raft has
// no notification for these conditions.
func pollUntil(ctx context.Context, timeout time.Duration, holds func() bool) bool {
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	tick := time.NewTicker(transferPoll)
	defer tick.Stop()
	for !holds() {
		select {
		case <-tick.C:
		case <-ctx.Done():
			return holds()
		}
	}
	return true
}
