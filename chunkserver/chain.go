package chunkserver

import (
	"time"

	"dfs/internal/dfs"
	"dfs/internal/planted"
)

// A mutation goes from the primary to the other replicas in one of two ways
// (docs/adr/0017-ways-of-frames.md): along the chain, where each server passes it on, or spread,
// from the primary to all at once. The first spares the primary's network, the second is two hops
// there and back instead of one for each replica. Which of them is taken changes only while every
// replica has everything that was sent, so that no server ever gets mutations over two ways at a
// time.
//
// Frames share a stream to a server only with those that go equally far after it
// (docs/adr/0017-ways-of-frames.md).

// link is the way from this server to another for mutations of one chunk. chunk.mu guards it.
type link struct {
	server         dfs.ServerID
	rest           []uint64    // the chain after it, to which it passes mutations on
	down           *downstream // nil: not used yet, or broken with nothing under way
	sent           dfs.Seq     // given to it
	acked          dfs.Seq     // in its log, and in those of the chain after it
	progressAt     time.Time   // acked last rose, or sent rose from it
	synced         dfs.Seq     // of a direct one: its log is on stable storage up to here, as far as was asked within this activation
	syncProgressAt time.Time   // synced last rose, or syncAsked rose from it
}

// linkAllLocked makes a primary's links, over which everything up to localSeq counts as sent and
// acknowledged.
func (c *chunk) linkAllLocked() {
	others := c.cfg.replicas[1:]
	c.direct = make([]link, len(others))
	for i, id := range others {
		c.direct[i] = link{server: id, sent: c.localSeq, acked: c.localSeq}
	}
	c.fanOut = len(others) < 2
	if c.fanOut { // nobody has anything to pass on
		return
	}
	next := link{server: others[0], sent: c.localSeq, acked: c.localSeq}
	for _, id := range others[1:] {
		next.rest = append(next.rest, uint64(id))
	}
	c.chain = []link{next}
}

// activeLinksLocked returns the links that mutations go over now.
func (c *chunk) activeLinksLocked() []link {
	if c.fanOut {
		return c.direct
	}
	return c.chain
}

// allAckedLocked reports whether everything sent is acknowledged.
func (c *chunk) allAckedLocked() bool {
	for _, l := range c.activeLinksLocked() {
		if l.sent != l.acked {
			return false
		}
	}
	return true
}

// replicatedSeqLocked returns the highest mutation that is in the log here and in those of everyone after
// this server.
func (c *chunk) replicatedSeqLocked() dfs.Seq {
	to := c.localSeq
	if planted.Bug("a primary acknowledges alone") {
		return to
	}
	for _, l := range c.activeLinksLocked() {
		to = min(to, l.acked)
	}
	return to
}

// chooseFanOutLocked decides, at a primary, how the next mutation goes, which has so many bytes of
// data: small ones spread.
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

// linkOverLocked returns the link that uses a stream now, or nil.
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

// awaitsReplyLocked reports whether something that went over a link has not been answered.
func (c *chunk) awaitsReplyLocked(l *link) bool {
	asks := c.role == rolePrimary && len(l.rest) == 0 // to sync, which a primary asks each directly
	return l.sent > l.acked || asks && l.synced < c.syncRequested
}

// openLocked sees to it that a link has a stream. When it cannot, the link's server is lost, and
// what is under way.
func (c *chunk) openLocked(l *link) bool {
	if l.down != nil {
		return true
	}
	d, err := c.srv.downs.get(route{l.server, len(l.rest)})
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

// forwardLocked puts a frame, whose link header says all, into the stream of a link and notes that in
// sentTo. Failing to is found out like a stream that breaks. The caller holds the token.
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

// flushSent gets on its way what passLocked has put into streams since sentTo was emptied. The
// caller holds the token and not mu.
func (c *chunk) flushSent(w *work) {
	for _, d := range c.sentTo {
		if c.out == nil {
			d.flush(w)
		} else {
			c.out.addDownstream(d)
		}
	}
}
