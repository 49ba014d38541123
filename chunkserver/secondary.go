package chunkserver

import (
	"context"
	"errors"

	"dfs/chunkserver/store"
	"dfs/internal/dfs"
	"dfs/internal/dfserr"
	dfsv1 "dfs/proto/dfs/v1"
)

// followAndUnlock processes the first queued frame, which came from a predecessor: a secondary
// forwards the mutation and appends it. The caller holds the token and mu.
func (c *chunk) followAndUnlock(w *work) {
	c.popLocked()
	l := w.link
	err := c.checkLinkLocked(l)
	if err != nil && l.GetConfig() != nil && c.promised < dfs.Version(l.GetVersion()) { // otherwise it may be a late frame of an ended activation
		c.mu.Unlock()
		err = c.prepareFromFrame(l)
		c.mu.Lock()
		if err == nil {
			err = c.checkLinkLocked(l) // the master may have fenced the replica meanwhile
		}
	}
	if err == nil && !c.cfg.precedes(w.fs.from, c.srv.ID()) {
		err = dfserr.Errorf(dfserr.ErrNoPermit, "forward to chunk %s by server %s, which does not precede this server in the chain",
			c.id, w.fs.from)
	}
	if err != nil {
		c.mu.Unlock()
		w.refuse(c.srv.ID(), err)
		return
	}
	c.completeLocked() // only an active primary sends frames
	c.committed = max(c.committed, min(dfs.Seq(l.GetCommittedSeq()), c.localSeq))
	seq := dfs.Seq(l.GetSeq())
	switch {
	case l.GetSync() && l.GetKind() == dfsv1.MutationKind_MUTATION_UNSPECIFIED:
		c.followSyncAndUnlock(w)
		return
	case l.GetKind() == dfsv1.MutationKind_MUTATION_UNSPECIFIED:
		c.followNoticeAndUnlock(w)
		return
	}
	c.secondary.upstream = w.fs
	if seq <= c.localSeq { // a duplicate: repeat the acknowledgement
		flush := c.ackUpstreamLocked()
		c.mu.Unlock()
		w.release()
		c.flushAcks(flush)
		return
	}
	m, err := parseForwarded(w, c.cfg.chunkSize)
	if err == nil && seq != c.localSeq+1 {
		err = dfserr.Errorf(dfserr.ErrUnavailable, "mutation %d after %d", seq, c.localSeq)
	}
	if err == nil {
		err = c.setChainLocked(l.GetChain())
	}
	if err != nil {
		c.breakLocked(nil)
		c.mu.Unlock()
		w.refuse(c.srv.ID(), dfserr.Errorf(dfserr.Sentinel(err), "forward to chunk %s: %v", c.id, err))
		return
	}
	c.followMutationAndUnlock(w, m)
}

// prepareFromFrame prepares this replica from a first mutation, which carries the configuration.
// The caller holds the token.
func (c *chunk) prepareFromFrame(l *dfsv1.ForwardHeader) error {
	ctx, cancel := context.WithTimeout(c.srv.ctx, c.srv.cfg.PeerTimeout)
	defer cancel()
	cfg, err := c.srv.configFor(ctx, l.GetConfig())
	if err != nil {
		return err
	}
	if cfg.chunk != c.id || cfg.version != dfs.Version(l.GetVersion()) || cfg.primary() == c.srv.ID() || l.GetActivation() == 0 {
		return dfserr.Errorf(dfserr.ErrInvalid, "forward to chunk %s version %d with the configuration of version %d", c.id, l.GetVersion(), cfg.version)
	}
	begin := cfg.initialLog()
	if dfs.Seq(l.GetSeq()) != begin.last+1 || len(l.GetChain()) > 0 && !c.srv.members.knows(cfg.replicas) {
		return dfserr.Errorf(dfserr.ErrLeaseExpired, "forward to chunk %s version %d: not prepared", c.id, l.GetVersion())
	}
	reply, err := c.prepare(cfg, &dfsv1.PrepareRequest{
		Activation: l.GetActivation(), Settled: true, LastSeq: uint64(begin.last), LastVersion: uint64(begin.lastVersion()),
	})
	if err == nil && (reply.GetExists() || !reply.GetReady()) {
		err = dfserr.Errorf(dfserr.ErrLeaseExpired, "forward to chunk %s version %d: the replica already exists", c.id, l.GetVersion())
	}
	return err
}

// followMutationAndUnlock forwards a validated mutation and appends it. The caller holds the token
// and mu.
func (c *chunk) followMutationAndUnlock(w *work, m *store.Mutation) {
	c.sentTo = c.sentTo[:0]
	if len(c.chain) > 0 {
		next := &c.chain[0]
		w.link.Chain = next.rest
		c.forwardLocked(w, next, m.Seq)
	}
	rep, committed := c.rep, c.committed
	c.mu.Unlock()
	c.flushSent(w)
	err := rep.SetCommitted(committed)
	if err == nil {
		err = rep.Append(m)
	}
	var flush *forwardStream
	c.mu.Lock()
	switch {
	case err != nil:
		c.srv.log.Error("append to replica failed", "chunk", c.id, "seq", m.Seq, "error", err)
		c.failUpstreamLocked(err, c.srv.ID())
	default:
		c.localSeq = m.Seq
		c.srv.countStored(m)
		if c.ready {
			flush = c.ackUpstreamLocked()
		}
		if c.ready && w.link.GetSync() {
			c.secondary.syncFor, c.syncRequested, c.syncUrgent = w.fs, m.Seq, m.Seq
			c.startSyncLocked()
			flush = nil // sent with the sync's acknowledgement, or by maintain if the sync is slow
		}
	}
	c.mu.Unlock()
	c.flushAcks(flush)
	w.release()
	if errors.Is(err, dfserr.ErrDiskFailed) {
		c.srv.beatNow()
	}
}

// flushAcks sends the acknowledgements queued on f, which may be nil. The caller holds the token.
func (c *chunk) flushAcks(f *forwardStream) {
	if c.out == nil || f == nil {
		f.flush()
	} else {
		c.out.addUpstream(f)
	}
}

// followNoticeAndUnlock records a commit notice and forwards it to the successor that received the
// last mutation. The caller holds mu.
func (c *chunk) followNoticeAndUnlock(w *work) {
	var down *downstream
	if len(c.chain) > 0 && c.chain[0].down != nil {
		w.link.Chain = c.chain[0].rest
		w.holders.Add(1)
		down = c.chain[0].down
		down.push(w)
	}
	rep, committed := c.rep, c.committed
	c.mu.Unlock()
	if down != nil {
		down.flush(w)
	}
	w.release()
	c.recordCommitted(rep, committed)
}

// recordCommitted passes the commit point to the store. This only makes reads cheaper, so a failure
// is just logged.
func (c *chunk) recordCommitted(rep *store.Replica, seq dfs.Seq) {
	if err := rep.SetCommitted(seq); err != nil {
		c.srv.log.Warn("cannot record the commit point", "chunk", c.id, "seq", seq, "error", err)
	}
}

// checkLinkLocked refuses frames of another version or activation, and all frames until the log has
// caught up.
//
// The version alone would not be enough:
//  1. The primary sends mutation 5, and crashes before it has appended it. The frame is delayed.
//  2. It restarts and activates the same version. All logs end at 4, so it gives seq 5 to another
//     mutation.
//  3. The old frame arrives first, and the secondary appends it.
//  4. The secondary takes the new frame for a duplicate and acknowledges it. The replicas now
//     differ.
func (c *chunk) checkLinkLocked(l *dfsv1.ForwardHeader) error {
	switch {
	case c.role == roleSecondary && c.ready && c.promised == dfs.Version(l.GetVersion()) && c.activation == l.GetActivation():
		return nil
	case c.promised > dfs.Version(l.GetVersion()):
		return dfserr.Errorf(dfserr.ErrStaleVersion, "forward to chunk %s version %d, which has version %d", c.id, l.GetVersion(), c.promised)
	default:
		return dfserr.Errorf(dfserr.ErrLeaseExpired, "forward to chunk %s version %d: not prepared", c.id, l.GetVersion())
	}
}

// setChainLocked sets the servers that follow this one for the mutation after localSeq. A primary
// changes the chain only when every replica has all earlier mutations.
func (c *chunk) setChainLocked(chain []uint64) error {
	next, rest := dfs.ServerID(0), []uint64(nil)
	if len(chain) > 0 {
		next, rest = dfs.ServerID(chain[0]), chain[1:]
	}
	same := len(c.chain) == 0 && next == 0 || len(c.chain) > 0 && c.chain[0].server == next && len(c.chain[0].rest) == len(rest)
	switch {
	case same:
	case !c.allAckedLocked():
		return dfserr.Errorf(dfserr.ErrUnavailable, "mutation %d uses a different chain while earlier mutations are in flight",
			c.localSeq+1)
	case next == 0:
		c.detachLocked()
		c.chain = c.chain[:0]
	default:
		c.detachLocked()
		c.chain = append(c.chain[:0], link{server: next, rest: rest, sent: c.localSeq, acked: c.localSeq})
	}
	return nil
}

// ackUpstreamLocked queues an acknowledgement of the mutations that this server and all its
// successors have. The caller flushes the returned stream after it releases mu.
func (c *chunk) ackUpstreamLocked() *forwardStream {
	to := c.replicatedSeqLocked()
	if c.secondary.upstream == nil || to == 0 {
		return nil
	}
	c.secondary.upstream.ack(outAck{chunk: c.id, version: c.promised, activation: c.activation, seq: to})
	return c.secondary.upstream
}

// repeatAckLocked queues a secondary's last acknowledgement again, if its own log is up to date.
// That shows the predecessor that this server is waiting for a slow link, and not for its disk.
func (c *chunk) repeatAckLocked() {
	if c.role == roleSecondary && c.secondary.upstream != nil && c.localSeq >= c.sentSeq {
		c.secondary.upstream.ack(outAck{chunk: c.id, version: c.promised, activation: c.activation, seq: c.replicatedSeqLocked()})
	}
}

// parseForwarded converts a predecessor's frame into a mutation. The store verifies the checksums.
func parseForwarded(w *work, chunkSize int64) (*store.Mutation, error) {
	l, m, n := w.link, &w.mutation, int64(w.frame.Len())
	*m = store.Mutation{
		Version: dfs.Version(l.GetVersion()), Seq: dfs.Seq(l.GetSeq()), Off: l.GetOffset(), Len: l.GetLength(),
		Writer: l.GetWriter(), Request: l.GetRequest(), TruncVersion: dfs.Version(l.GetCutVersion()),
	}
	bad := func() (*store.Mutation, error) {
		return nil, dfserr.Errorf(dfserr.ErrInvalid, "mutation of kind %d with %d bytes at %d, %d checksums", l.GetKind(), n, m.Off, len(l.GetCrcs()))
	}
	if !dfs.CheckRange(m.Off, m.Len, chunkSize) {
		return bad()
	}
	switch l.GetKind() {
	case dfsv1.MutationKind_WRITE:
		m.Kind, m.Data, m.CRCs = store.KindWrite, w.frame.Pieces(), l.GetCrcs()
		if n == 0 || n > dfs.FrameSize || n != m.Len || len(m.CRCs) != dfs.BlockPieces(m.Off, m.Len) {
			return bad()
		}
	case dfsv1.MutationKind_ZERO:
		m.Kind = store.KindZero
		if n != 0 || m.Len == 0 {
			return bad()
		}
	case dfsv1.MutationKind_TRUNCATE:
		m.Kind = store.KindTruncate
		if n != 0 || m.Len != 0 {
			return bad()
		}
	default:
		return bad()
	}
	return m, nil
}
