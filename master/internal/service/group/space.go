package group

import (
	"context"
	"fmt"
	"strings"

	"dfs/internal/dfserr"
	"dfs/master/internal/term"
	"dfs/master/raftlog"
	dfsv1 "dfs/proto/dfs/v1"
)

// checkDisks checks all masters' disks, and transfers the leadership if this one's is nearly full.
func (l *Leader) checkDisks(ctx context.Context, records map[string]*dfsv1.MasterRecord, all []raftlog.Member) error {
	var full []string
	now := term.DiskStatus{Successor: l.self.standings().best(l.self.candidates(records))}
	voters := 0
	for _, m := range all {
		if !m.Voter {
			continue
		}
		voters++
		self, r := m.ID == l.Raft.ID(), records[m.ID]
		if self && l.Space.Check() != nil || !self && r.GetFull() {
			full = append(full, r.GetName()+" "+r.GetAddr())
		}
	}
	if len(full) > voters/2 {
		now.Full = dfserr.Errorf(dfserr.ErrNoSpace,
			"the disks of %d of %d masters are nearly full (%s): free some space on them", len(full), voters, strings.Join(full, ", "))
	}
	l.Disks.Store(&now)
	if now.Successor == "" || l.Space.Check() == nil {
		return nil
	}
	l.Log.Warn("this master's disk is nearly full; transferring leadership", "dir", l.Dir, "to", now.Successor)
	return l.self.Transfer(ctx, now.Successor)
}

// checkOwnDisk stops a follower before its disk is full. A follower must write whatever the leader
// sends, and Badger would kill the process in the middle of a write.
func (n *Node) checkOwnDisk() {
	if err := n.Space.CheckAny(); err != nil && len(n.raft.Members()) > 1 {
		n.Fail(fmt.Errorf("this master cannot follow the leader: %w", err))
	}
}
