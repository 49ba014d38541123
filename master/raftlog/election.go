package raftlog

import "dfs/internal/async"

// maxElectionDoublings bounds the election timeout, by default to about rpcTimeout.
const maxElectionDoublings = 5

// electionLoop doubles the election timeout for each term that has passed without a commit. The
// candidate and a voter sync eight times before the vote arrives, so with a fixed timeout slow
// disks would fail every election. Without a quorum the pre-vote fails, and no terms pass.
func (n *Node) electionLoop() {
	term, committed, elections := n.Term(), n.Committed(), 0
	for async.Sleep(n.ctx, n.cfg.Heartbeat) == nil {
		if now := n.Term(); now != term {
			term, elections = now, elections+1
		}
		if now := n.Committed(); now != committed {
			committed, elections = now, 0
		}
		conf := n.raft.ReloadableConfig()
		if timeout := n.cfg.Heartbeat << min(max(0, elections-1), maxElectionDoublings); timeout != conf.ElectionTimeout {
			conf.ElectionTimeout = timeout
			_ = n.raft.ReloadConfig(conf) // any timeout of at least Heartbeat is valid
		}
	}
}
