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

// Room for the metadata, on the disks of all masters. One whose disk is nearly full leads only
// while no other can, and ends before the disk is full. The others go on. With a majority nearly
// full, nothing may grow.

// diskStatus is what the masters' disks were like when the leader last looked.
type diskStatus struct {
	successor string // another master that could lead instead of this one, and has room
	full      error  // why nothing may grow, although there is room here
}

// checkSpace returns nil when the metadata may grow.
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

// checkDisks looks at all masters' disks, and hands the lead over when this one's is nearly full.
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
		case !self && time.Since(m.Heard) < upToDateWithin:
			now.successor = m.ID
		}
	}
	if len(full) > voters/2 {
		now.full = dfserr.Errorf(dfserr.ErrNoSpace, "the disks of %d of %d masters are nearly full (%s): make room there", len(full), voters, strings.Join(full, ", "))
	}
	l.disks.Store(&now)
	if now.successor == "" || l.space.Check() == nil {
		return nil
	}
	l.log.Warn("this master's disk is nearly full: another one is to lead", "dir", l.cfg.Dir, "to", now.successor)
	return l.node.HandOver(ctx, now.successor)
}

// checkOwnDisk ends a master that does not lead before its disk is full: what the leader sends must
// be written, and Badger would end the process in the middle.
func (m *Master) checkOwnDisk() {
	if err := m.space.CheckAny(); err != nil && len(m.node.Members()) > 1 {
		m.fail(fmt.Errorf("this master cannot follow the others: %w", err))
	}
}
