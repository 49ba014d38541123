package raftlog

import (
	"context"
	"time"

	"github.com/hashicorp/raft"

	"dfs/internal/dfs"
)

// leadershipLoop handles Raft's leadership changes. A new leader first commits and applies an entry
// of its own term. Only then does it know what is committed, and only then does it act as the
// leader.
func (n *Node) leadershipLoop() {
	end := func() {} // stops the running OnLead and waits for it
	defer func() { end() }()
	for {
		select {
		case leads := <-n.notify:
			n.setLeading(nil)
			end()
			end = func() {}
			if !leads {
				continue
			}
			lead := n.catchUp()
			if lead == nil {
				continue // Raft will next report the loss of leadership
			}
			n.setLeading(lead)
			if n.cfg.OnLead != nil {
				end = n.startOnLead()
			}
		case <-n.ctx.Done():
			n.setLeading(nil)
			return
		}
	}
}

// startOnLead starts Config.OnLead and returns a function that stops it.
func (n *Node) startOnLead() (end func()) {
	ctx, cancel := context.WithCancel(n.ctx)
	done := make(chan struct{})
	go func() {
		defer close(done)
		n.cfg.OnLead(ctx)
	}()
	return func() {
		cancel()
		<-done
	}
}

// catchUp commits a barrier and waits until it is applied. It retries for as long as Raft considers
// this node the leader, because its heartbeats keep the other masters from electing a new one. It
// returns nil if the leadership was lost.
func (n *Node) catchUp() *leadership {
	for term := n.raft.CurrentTerm(); n.raft.State() == raft.Leader && n.raft.CurrentTerm() == term; {
		f := n.raft.Barrier(0)
		err := f.Error()
		if at, ok := f.(raft.IndexFuture); ok && err == nil && n.raft.CurrentTerm() == term {
			n.backlog.flush() // Raft does not show its barrier to the state machine
			return &leadership{term: term, barrier: dfs.Index(at.Index())}
		}
		n.cfg.Logger.Warn("the new leader could not commit its first entry", "error", err)
		select {
		case <-time.After(redialPause):
		case <-n.ctx.Done():
			return nil
		}
	}
	return nil
}

func (n *Node) setLeading(l *leadership) {
	n.leading.Store(l)
	n.leaderMu.Lock()
	defer n.leaderMu.Unlock()
	n.leaderChanged.Notify()
}

// IsLeader reports whether this node is the leader and has caught up. The result may already be
// outdated; ReadBarrier and Propose confirm the leadership.
func (n *Node) IsLeader() bool {
	lead := n.leading.Load()
	return lead != nil && n.raft.State() == raft.Leader && n.raft.CurrentTerm() == lead.term && n.latch.err() == nil
}

// LeaderTerm returns the term in which this node has caught up as the leader, or 0 once it has
// noticed the end of that term. A call of Config.OnLead never sees a later term than its own.
func (n *Node) LeaderTerm() uint64 {
	if lead := n.leading.Load(); lead != nil {
		return lead.term
	}
	return 0
}

// Leader returns the leader's address and id as far as this node knows them, or "" if it does not.
func (n *Node) Leader() (addr, id string) {
	a, i := n.raft.LeaderWithID()
	return string(a), string(i)
}
