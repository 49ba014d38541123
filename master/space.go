package master

import (
	"context"
	"fmt"
	"strings"
	"time"

	"dfs/internal/dfserr"
	"dfs/master/raftlog"
	dfsv1 "dfs/proto/dfs/v1"
)

// Free space for the metadata on the masters' disks. A master whose disk is nearly full leads only
// while no other can, and stops before the disk is full. The others continue. If a majority is
// nearly full, the metadata may not grow.

// diskStatus is the result of the leader's last check of the masters' disks.
type diskStatus struct {
	successor string // another master that has free space and could lead
	full      error  // why the metadata may not grow even if this disk has space
}

// checkSpace returns nil if the metadata may grow.
func (l *leader) checkSpace() error {
	c := l.disks.Load()
	err := l.space.Check()
	switch {
	case err == nil && c == nil:
		return nil
	case err == nil:
		return c.full
	case c == nil && l.multiMaster.Load(), c != nil && c.successor != "":
		return dfserr.Errorf(dfserr.ErrUnavailable, "master in %s looks for another one that can lead, its disk is nearly full", l.cfg.Dir)
	}
	return err
}

// checkDisks checks all masters' disks, and transfers the leadership if this one's is nearly full.
func (l *leader) checkDisks(ctx context.Context, records map[string]*dfsv1.MasterRecord, all []raftlog.Member) error {
	var full []string
	var now diskStatus
	voters := 0
	for _, m := range all {
		if !m.Voter {
			continue
		}
		voters++
		self, r := m.ID == l.node.ID(), records[m.ID]
		switch {
		case self && l.space.Check() != nil, !self && r.GetFull():
			full = append(full, r.GetName()+" "+r.GetAddr())
		case !self && time.Since(m.LastContact) < upToDateWithin:
			now.successor = m.ID
		}
	}
	if len(full) > voters/2 {
		now.full = dfserr.Errorf(dfserr.ErrNoSpace,
			"the disks of %d of %d masters are nearly full (%s): make room there", len(full), voters, strings.Join(full, ", "))
	}
	l.disks.Store(&now)
	if now.successor == "" || l.space.Check() == nil {
		return nil
	}
	l.log.Warn("this master's disk is nearly full: another one is to lead", "dir", l.cfg.Dir, "to", now.successor)
	return l.node.TransferLeadership(ctx, now.successor)
}

// checkOwnDisk stops a follower before its disk is full. A follower must write whatever the leader
// sends, and Badger would kill the process in the middle of a write.
func (m *Master) checkOwnDisk() {
	if err := m.space.CheckAny(); err != nil && len(m.node.Members()) > 1 {
		m.fail(fmt.Errorf("this master cannot follow the others: %w", err))
	}
}
