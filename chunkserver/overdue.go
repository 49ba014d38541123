package chunkserver

import (
	"slices"
	"time"

	"dfs/internal/dfs"
	"dfs/internal/dfserr"
)

// Timeouts are the last resort against a replica that answers pings, but neither does its work nor
// leaves (hung.go). It may run an earlier release, or only one of its files may hang. A replica's
// time runs only while another has done the same work, so a common pause accuses none.

// maxSlowLinkWait bounds the wait that a slow link explains. Other chunks keep a stream moving
// while one file hangs.
const maxSlowLinkWait = 10 * time.Minute

// overdueLocked returns a replica that has run out of time, and why. The error is nil if there is
// none. Only housekeeping may call it.
func (c *chunk) overdueLocked(now time.Time) (dfs.ServerID, error) {
	if server, err := c.overdueWriteLocked(now); err != nil {
		return server, err
	}
	return c.overdueSyncLocked(now)
}

// behindSlowLinkLocked reports whether a slow link explains the wait for a stream that still moves.
// No time runs then. The leader replaces that replica if it can, and a dropped one would only be
// copied back over the same link.
func (c *chunk) behindSlowLinkLocked(d *downstream, since, now time.Time) bool {
	within := busyFactor * c.srv.cfg.StallTimeout
	moves := d != nil && (now.Sub(d.progressAt) <= within || d.waitsForNext(within))
	return moves && c.hasSlowMemberLocked() && now.Sub(since) < maxSlowLinkWait
}

// waited returns for how long the link's time has run.
func (l *link) waited(now time.Time) time.Duration {
	return min(now.Sub(l.progressAt), now.Sub(l.excusedAt))
}

func (c *chunk) overdueWriteLocked(now time.Time) (dfs.ServerID, error) {
	stall, used := c.srv.cfg.StallTimeout, c.activeLinksLocked()
	for i := range used {
		l := &used[i]
		timeout := busyFactor * (stall + time.Duration(len(l.rest))*stall/2)
		if c.role == rolePrimary && l.acked > c.localSeq && l.waited(now) > timeout {
			return c.srv.ID(), dfserr.Errorf(dfserr.ErrUnavailable, "its disk is not completing writes")
		}
		if l.sent == l.acked {
			continue
		}
		late := l.waited(now) > stall
		unsent := late && l.down != nil && l.down.hasQueued(c.id) // housekeeping detects a blocked stream
		slow := late && c.behindSlowLinkLocked(l.down, l.progressAt, now)
		if unsent || slow || c.localSeq <= l.acked || c.srv.store().Hung(c.id) {
			l.excusedAt = now
		}
		if slow || l.down != nil && l.down.makesProgress(now, timeout) {
			timeout *= progressFactor
			if late {
				c.repeatAckLocked()
			}
		}
		if l.waited(now) > timeout {
			return l.server, dfserr.Errorf(dfserr.ErrUnavailable, "no acknowledgment for %v", timeout)
		}
	}
	return 0, nil
}

func (c *chunk) overdueSyncLocked(now time.Time) (dfs.ServerID, error) {
	most := c.ownSynced
	for _, l := range c.direct {
		most = max(most, l.synced)
	}
	slow := func(l link) bool { return l.synced < most && c.behindSlowLinkLocked(l.down, l.syncProgressAt, now) }
	if most == c.syncedLocked() || slices.ContainsFunc(c.direct, slow) {
		c.syncLevelAt = now
	}
	check := func(synced dfs.Seq, since time.Time) error {
		timeout := c.srv.cfg.CopyTimeout
		if c.syncUrgent <= synced {
			timeout *= backgroundSyncFactor
		}
		if synced < most && min(now.Sub(since), now.Sub(c.syncLevelAt)) > timeout {
			return dfserr.Errorf(dfserr.ErrUnavailable, "no sync for %v", timeout)
		}
		return nil
	}
	for _, l := range c.direct {
		if l.synced < c.syncRequested && now.Sub(l.syncProgressAt) >= dfs.AskAfter && c.srv.detector.Stopped(l.server) {
			return l.server, dfserr.Errorf(dfserr.ErrUnavailable, "the chunkserver does not respond")
		}
		if err := check(l.synced, l.syncProgressAt); err != nil {
			return l.server, err
		}
	}
	if !c.syncing {
		return 0, nil
	}
	return c.srv.ID(), check(c.ownSynced, c.syncBeganAt)
}
