package raftlog

import (
	"github.com/hashicorp/raft"
)

// This file filters requests from other masters on their way to Raft's main loop, which is the only
// goroutine that may change the term, the role or the log.

// Consumer returns the channel from which Raft's main loop takes requests.
func (t *peerTransport) Consumer() <-chan raft.RPC { return t.rpcs }

// SetHeartbeatHandler ignores Raft's handler. It would change the term on the transport's
// goroutine, and a deposed leader's main loop would then store commands under its successor's term
// (hashicorp/raft#695).
func (t *peerTransport) SetHeartbeatHandler(handler func(raft.RPC)) {
	t.NetworkTransport.SetHeartbeatHandler(t.heartbeat)
}

// heartbeat answers a heartbeat of the current term at once, so that a follower with a slow disk
// still counts for the leader's quorum. It changes no state of Raft: the main loop gets a copy
// later, to restart its election timer. Every other heartbeat waits for the main loop.
func (t *peerTransport) heartbeat(rpc raft.RPC) {
	req, isAppend := rpc.Command.(*raft.AppendEntriesRequest)
	if isAppend {
		t.recordHeartbeat(req.Term)
	}
	r := t.raft.Load()
	if !isAppend || r == nil || r.State() != raft.Follower || r.CurrentTerm() != req.Term {
		t.deliver(rpc)
		return
	}
	rpc.Respond(&raft.AppendEntriesResponse{
		RPCHeader: raft.RPCHeader{ProtocolVersion: raft.ProtocolVersionMax},
		Term:      req.Term, LastLog: r.LastIndex(), Success: true,
	}, nil)
	select {
	case t.heartbeats <- raft.RPC{Command: req, RespChan: make(chan raft.RPCResponse, 1)}:
	default: // a heartbeat is already queued
	}
}

// forward passes requests to the main loop until the node closes.
func (t *peerTransport) forward() {
	for {
		select {
		case rpc := <-t.heartbeats:
			t.deliver(rpc)
		case rpc := <-t.NetworkTransport.Consumer():
			if err := t.inspect(&rpc); err != nil {
				rpc.Respond(nil, err)
			} else {
				t.deliver(rpc)
			}
		case <-t.ctx.Done():
			return
		}
	}
}

func (t *peerTransport) deliver(rpc raft.RPC) {
	select {
	case t.rpcs <- rpc:
	case <-t.ctx.Done():
	}
}

// inspect refuses a request that this node must not act on, and corrects one that Raft would
// misread.
func (t *peerTransport) inspect(rpc *raft.RPC) error {
	switch req := rpc.Command.(type) {
	case *raft.RequestVoteRequest, *raft.RequestPreVoteRequest, *raft.TimeoutNowRequest:
		return t.mayVote()
	case *raft.AppendEntriesRequest:
		// Raft would commit up to the end of this log, whose tail may be a deposed leader's.
		req.LeaderCommitIndex = min(req.LeaderCommitIndex, lastOf(req))
	case *raft.InstallSnapshotRequest:
		rpc.Reader = snapshotStream{rpc.Reader, t, req.Term}
	}
	return nil
}

// lastOf returns the index up to which a follower's log matches the leader's after it accepts req.
func lastOf(req *raft.AppendEntriesRequest) uint64 {
	return req.PrevLogEntry + uint64(len(req.Entries))
}
