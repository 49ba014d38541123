package raftlog

import (
	"context"
	"errors"
	"sync"

	"github.com/hashicorp/raft"

	"dfs/internal/async"
	"dfs/internal/dfs"
	"dfs/internal/dfserr"
)

// barrier lets concurrent ReadBarrier calls share one quorum check.
type barrier struct {
	mu   sync.Mutex
	next *round        // the round that callers join. Guarded by mu.
	kick chan struct{} // buffered: next has its first caller
}

// round is one quorum check and its result.
type round struct {
	done  chan struct{} // closed when index and err are set
	index dfs.Index
	err   error
}

func (b *barrier) init() {
	b.next = &round{done: make(chan struct{})}
	b.kick = make(chan struct{}, 1)
}

// join returns the next round, whose check has not started yet.
func (b *barrier) join() *round {
	b.mu.Lock()
	r := b.next
	b.mu.Unlock()
	async.Wake(b.kick)
	return r
}

// take closes the round to newcomers and returns it.
func (b *barrier) take() *round {
	b.mu.Lock()
	defer b.mu.Unlock()
	r := b.next
	b.next = &round{done: make(chan struct{})}
	return r
}

// ReadBarrier returns an index that has been applied here and covers everything committed before
// the call: a read of the state as of that index, or later, is linearizable. Errors wrap
// ErrNotLeader, ErrUnavailable, the node's failure, or ctx's.
func (n *Node) ReadBarrier(ctx context.Context) (dfs.Index, error) {
	if err := n.latch.err(); err != nil {
		return 0, err
	}
	index, ok, err := n.soleVoter()
	if err != nil {
		return 0, err
	}
	if !ok {
		r := n.barrier.join()
		select {
		case <-r.done:
		case <-ctx.Done():
			return 0, ctx.Err()
		case <-n.ctx.Done():
			return 0, errClosed()
		}
		if r.err != nil {
			return 0, r.err
		}
		index = r.index
	}
	if err := n.fsm.applied.wait(ctx, index, n.latch.ch); err != nil {
		return 0, err
	}
	return index, nil
}

// soleVoter is the fast path for a node that is the only voter: it returns the commit index without
// a quorum check.
//
// This is linearizable. The configuration is the newest in this node's log, committed or not.
// Another node could become the leader only with the votes of a majority of the configuration that
// it knows. While ours has no other voter, any configuration on which another node may act either
// would have been appended here first, or precedes ours; in that case every majority that it can
// form with a log as new as ours includes this node. This node steps down before it votes for
// another, and is then no longer the leader of the same term, which is checked after the commit
// index is read. No clock is involved.
func (n *Node) soleVoter() (dfs.Index, bool, error) {
	lead := n.leading.Load()
	if lead == nil {
		return 0, false, n.notLeading()
	}
	servers := n.raft.GetConfiguration().Configuration().Servers
	if len(servers) != 1 || servers[0].ID != raft.ServerID(n.cfg.ID) {
		return 0, false, nil
	}
	index := dfs.Index(n.raft.CommitIndex())
	if n.raft.State() != raft.Leader || n.raft.CurrentTerm() != lead.term {
		return 0, false, n.notLeading()
	}
	return lead.covers(index), true, nil
}

// covers returns the index that the state machine must reach to include everything up to commit.
// Entries that never reach the state machine (a term's first entry, and barriers) are all at or
// below the leadership's barrier, which has been applied.
func (l *leadership) covers(commit dfs.Index) dfs.Index {
	if commit <= l.barrier {
		return 0
	}
	return commit
}

func (n *Node) notLeading() error {
	_, id := n.raft.LeaderWithID()
	return dfserr.Errorf(dfserr.ErrNotLeader, "master %s; the leader is %q", n.cfg.ID, id)
}

// barrierLoop runs one round at a time. Callers that arrive during a round share the next one.
func (n *Node) barrierLoop() {
	for {
		select {
		case <-n.barrier.kick:
		case <-n.ctx.Done():
			return
		}
		r := n.barrier.take()
		r.index, r.err = n.verify()
		close(r.done)
	}
}

// verify confirms with a quorum that this node is the leader. It reads the commit index first, so
// the index covers everything that was committed when the round began. It first asks only the
// nearest voter. If that is not enough, Raft's VerifyLeader asks all masters. It accepts replies
// from non-voters, and replies to earlier messages that may have been delayed while another master
// was elected. verify therefore repeats it until a quorum of voters has acknowledged newer
// messages.
func (n *Node) verify() (dfs.Index, error) {
	lead := n.leading.Load()
	if lead == nil {
		return 0, n.notLeading()
	}
	index := dfs.Index(n.raft.CommitIndex())
	requestSeq, self := n.trans.next(), raft.ServerID(n.cfg.ID)
	if timeout, asked := n.trans.askNearest(lead.term); asked && n.trans.awaitConfirm(requestSeq, lead.term, self, timeout) && n.trans.leads(self, lead.term) {
		return lead.covers(index), nil
	}
	for {
		err := n.raft.VerifyLeader().Error()
		if err == nil && n.raft.CurrentTerm() != lead.term {
			err = raft.ErrNotLeader
		}
		if errors.Is(err, raft.ErrLeadershipLost) || errors.Is(err, raft.ErrNotLeader) {
			return 0, n.notLeading()
		}
		if err != nil {
			return 0, n.translate(err)
		}
		if n.trans.awaitConfirm(requestSeq, lead.term, self, confirmTimeout) {
			return lead.covers(index), nil
		}
	}
}
