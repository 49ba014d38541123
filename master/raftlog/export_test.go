package raftlog

import (
	"context"
)

// WaitLeader waits until this node is the leader and has caught up. The error is ctx's or the
// node's failure.
func (n *Node) WaitLeader(ctx context.Context) error {
	for {
		n.leaderMu.Lock()
		changed := n.leaderChanged.Next()
		n.leaderMu.Unlock()
		if n.IsLeader() {
			return nil
		}
		select {
		case <-changed:
		case <-n.latch.ch:
			return n.latch.err()
		case <-ctx.Done():
			return ctx.Err()
		case <-n.ctx.Done():
			return errClosed()
		}
	}
}
