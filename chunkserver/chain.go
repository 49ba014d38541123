package chunkserver

import (
	"time"

	"dfs/internal/dfs"
)

// A mutation reaches the secondaries in one of two ways (docs/design/write-path.md). In a
// chain each server forwards it to the next, which saves the primary's bandwidth. With fan-out the
// primary sends it to all secondaries at once, which costs one round trip instead of one per
// replica. The primary switches only when every replica has acknowledged all it was sent, so no
// server receives mutations over two paths at once.
//
// Frames share a stream to a server only if they have the same number of hops left after it.

// link is one chunk's replication state towards one successor. chunk.mu guards it.
type link struct {
	server         dfs.ServerID
	rest           []uint64    // the servers after it in the chain
	down           *downstream // nil: not used yet, or it failed with nothing in flight
	sent           dfs.Seq     // last mutation sent to it
	acked          dfs.Seq     // last mutation that it and the rest of the chain have
	progressAt     time.Time   // when acked last rose, or sent rose above it
	excusedAt      time.Time   // when housekeeping last found that the server was not to blame for the wait
	synced         dfs.Seq     // direct links only: last mutation that it has synced on request in this activation
	syncProgressAt time.Time   // when synced last rose, or syncRequested rose above it
}

// linkAllLocked creates a primary's links. All mutations up to localSeq count as acknowledged.
func (c *chunk) linkAllLocked() {
	others := c.cfg.replicas[1:]
	c.direct = make([]link, len(others))
	for i, id := range others {
		c.direct[i] = link{server: id, sent: c.localSeq, acked: c.localSeq}
	}
	c.fanOut = len(others) < 2
	if c.fanOut { // with fewer than two secondaries there is no chain
		return
	}
	next := link{server: others[0], sent: c.localSeq, acked: c.localSeq}
	for _, id := range others[1:] {
		next.rest = append(next.rest, uint64(id))
	}
	c.chain = []link{next}
}

// activeLinksLocked returns the links that currently carry mutations.
func (c *chunk) activeLinksLocked() []link {
	if c.fanOut {
		return c.direct
	}
	return c.chain
}

// allAckedLocked reports whether every sent mutation is acknowledged.
func (c *chunk) allAckedLocked() bool {
	for _, l := range c.activeLinksLocked() {
		if l.sent != l.acked {
			return false
		}
	}
	return true
}

// replicatedSeqLocked returns the last mutation that this server and all its successors have.
func (c *chunk) replicatedSeqLocked() dfs.Seq {
	to := c.localSeq
	for _, l := range c.activeLinksLocked() {
		to = min(to, l.acked)
	}
	return to
}

// chooseFanOutLocked selects fan-out or the chain for a primary's next mutation, which has n bytes
// of data. Small mutations use fan-out.
func (c *chunk) chooseFanOutLocked(n int) {
	fanOut := int64(n) < c.srv.cfg.SpreadBelow
	if len(c.chain) == 0 || fanOut == c.fanOut || !c.allAckedLocked() {
		return
	}
	c.fanOut = fanOut
	used := c.activeLinksLocked()
	for i := range used {
		used[i].sent, used[i].acked = c.sentSeq, c.sentSeq
	}
}

// linkOverLocked returns the link that uses stream d, or nil.
func (c *chunk) linkOverLocked(d *downstream) *link {
	if d == nil {
		return nil
	}
	for _, links := range [][]link{c.direct, c.chain} {
		for i := range links {
			if links[i].down == d {
				return &links[i]
			}
		}
	}
	return nil
}

// awaitsReplyLocked reports whether a mutation or sync request on a link is unanswered.
func (c *chunk) awaitsReplyLocked(l *link) bool {
	asks := c.role == rolePrimary && len(l.rest) == 0 // a primary sends sync requests over the direct links
	return l.sent > l.acked || asks && l.synced < c.syncRequested
}

// openLocked ensures that a link has a stream. If it cannot get one, it treats the link's server
// and the mutations in flight as failed, and returns false.
func (c *chunk) openLocked(l *link) bool {
	if l.down != nil {
		return true
	}
	d, err := c.srv.downs.get(route{l.server, len(l.rest), c.srv.data.LaneOf(c.id)})
	if err == nil {
		err = d.join(c)
	}
	if err != nil {
		c.downLostLocked(l.server, err)
		return false
	}
	l.down = d
	return true
}

// forwardLocked queues a frame, whose forward header is complete, on a link's stream and adds the
// stream to sentTo. A failure is handled like a broken stream. The caller holds the token.
func (c *chunk) forwardLocked(w *work, l *link, seq dfs.Seq) {
	c.sentSeq = seq
	if !c.openLocked(l) {
		return
	}
	if l.sent == l.acked {
		l.progressAt = time.Now()
	}
	l.sent = seq
	w.holders.Add(1)
	l.down.push(w)
	c.sentTo = append(c.sentTo, l.down)
}

// flushSent flushes the streams in sentTo. The caller holds the token but not mu.
func (c *chunk) flushSent(w *work) {
	for _, d := range c.sentTo {
		if c.out == nil {
			d.flush(w)
		} else {
			c.out.addDownstream(d)
		}
	}
}
