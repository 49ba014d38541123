package chunkserver

import (
	"time"

	"dfs/internal/dfs"
	"dfs/internal/dfserr"
)

// run is what is true of a replica in step, from when it becomes so until the activation or the
// configuration changes. The next one replaces it as a whole. Clients that wait outlive it: the
// next activation answers them. chunk.mu guards it.
type run struct {
	ready       bool    // false once it is over: the rest is then how it ended
	began       dfs.Seq // of a primary: the last in the log when the activation began
	localSeq    dfs.Seq // in the log here
	sentSeq     dfs.Seq // given to the successors
	committed   dfs.Seq // of a primary: everywhere; of a secondary: as told
	notified    dfs.Seq // of a primary: what the successors were told of that
	length      int64   // of the chunk after localSeq
	commitLen   int64   // after committed
	complete    bool    // the primary had heard from every replica: what is in step with it has all that was acknowledged
	introducing bool    // nobody has prepared the others: every mutation brings them the configuration until one is committed

	direct []link // of a primary: to every other replica
	chain  []link // to the next of the chain, if there is one; a primary has it only if that one passes anything on
	fanOut bool   // of a primary: mutations go over all direct links at once, not along the chain

	syncRequested dfs.Seq        // to be on stable storage: of a primary on every replica, of a secondary here
	syncUrgent    dfs.Seq        // the part of syncAsked that somebody waits for
	ownSynced     dfs.Seq        // on stable storage here, as far as was asked
	syncWaiters   []commitWaiter // those who wait for it at the primary
	unsynced      []unsynced     // committed, and acknowledged when they are on stable storage; ascending by seq but for repetitions
}

// completeLocked notes that the log has everything that was acknowledged, and not only what the
// primary had when it began.
func (c *chunk) completeLocked() {
	if !c.complete {
		c.complete = true
		c.rep.SetCaughtUp(c.promised)
	}
}

// stopLocked ends the run, if there is one: its streams are used no more, and who waits for a sync
// is answered.
func (c *chunk) stopLocked() {
	c.ready = false
	c.detachLocked()
}

// detachLocked ends the use of the links' streams, and what waits for a sync over them.
func (c *chunk) detachLocked() {
	for _, w := range c.syncWaiters {
		w.done <- dfserr.Errorf(dfserr.ErrLeaseExpired, "sync chunk %s: its replicas are prepared anew", c.id)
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
