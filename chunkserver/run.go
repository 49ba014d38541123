package chunkserver

import (
	"time"

	"dfs/internal/dfs"
	"dfs/internal/dfserr"
)

// run is a replica's replication state from the time it has caught up until the activation or the
// configuration changes. The next run replaces it as a whole. Waiting clients outlive it, and the
// next activation answers them. chunk.mu guards it.
type run struct {
	ready       bool    // false once the run has ended; the other fields keep their last values
	began       dfs.Seq // primary: last seq in the log when the activation began
	localSeq    dfs.Seq // last seq in the local log
	sentSeq     dfs.Seq // last seq sent to the successors
	committed   dfs.Seq // primary: last seq on all replicas; secondary: as reported by the primary
	notified    dfs.Seq // primary: last value of committed sent to the successors
	length      int64   // the chunk's length after localSeq
	commitLen   int64   // the chunk's length after committed
	complete    bool    // the primary has heard from every replica, so this log has all acknowledged mutations
	introducing bool    // the secondaries are unprepared: mutations carry the configuration until one commits

	direct []link // primary: a link to each other replica
	chain  []link // the link to the next server, if any; a primary has it only with two or more secondaries
	fanOut bool   // primary: mutations use all direct links instead of the chain

	syncRequested dfs.Seq      // sync up to here: on every replica for a primary, locally for a secondary
	syncUrgent    dfs.Seq      // the part of syncRequested that a client waits for
	ownSynced     dfs.Seq      // the local log was synced on request up to here
	syncLevelAt   time.Time    // primary: when housekeeping last saw that all replicas had synced equally far
	syncWaiters   []syncWaiter // primary
	unsynced      []unsynced   // committed; acknowledged after the sync; ascending by seq, except for retries
}

// completeLocked records that the log has every acknowledged mutation, and not just those that the
// primary had when it began the activation.
func (c *chunk) completeLocked() {
	if !c.complete {
		c.complete = true
		c.rep.SetCaughtUp(c.promised)
	}
}

// stopLocked ends the current run, if any. It detaches the streams and fails the sync waiters.
// Every change of role begins with it, so it also ends the view of a coded configuration.
func (c *chunk) stopLocked() {
	c.ready = false
	c.dropCodedLocked()
	c.detachLocked()
}

// detachLocked detaches the links from their streams, and answers the requests that await a sync.
func (c *chunk) detachLocked() {
	for _, w := range c.syncWaiters {
		w.done <- dfserr.Errorf(dfserr.ErrLeaseExpired, "sync chunk %s: its replicas are being prepared again", c.id)
	}
	c.syncWaiters = nil
	c.ackUnsyncedLocked(time.Now())
	for _, links := range [][]link{c.direct, c.chain} {
		for i := range links {
			if l := &links[i]; l.down != nil {
				l.down.leave(c, int64(l.sent-l.acked))
				l.down = nil
			}
		}
	}
}
