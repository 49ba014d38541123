package raftlog

import "dfs/internal/dfserr"

// Abandon simulates the death of the process: the node writes, acknowledges and sends nothing more,
// and Close, which must follow, writes no clean-shutdown marker.
func (n *Node) Abandon() {
	_ = n.latch.fail(dfserr.Errorf(dfserr.ErrClosed, "master %s was killed", n.cfg.ID))
}
