package chunkserver

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"time"

	"dfs/chunkserver/store"
	"dfs/internal/dfs"
	"dfs/internal/dfserr"
	dfsv1 "dfs/proto/dfs/v1"
)

// maxTries is how many activations one frame may trigger before the primary refuses it.
const maxTries = 3

// orderAndUnlock processes the first queued frame, which came from a client. The primary validates
// it, detects a retry, assigns the next seq, sends it to the secondaries and appends it. If the
// chunk needs an activation first, orderAndUnlock starts one and leaves the frame queued. The
// caller holds the token and mu.
func (c *chunk) orderAndUnlock(w *work) {
	h := w.client
	now := c.srv.boot.Now()
	if !c.usableLocked(now) || dfs.Version(h.GetVersion()) > c.promised {
		if w.tries < maxTries {
			w.tries++
			c.activateLocked()
			c.mu.Unlock()
			return
		}
		c.popLocked()
		c.mu.Unlock()
		w.refuse(0, dfserr.Errorf(dfserr.ErrLeaseExpired, "write to chunk %s version %d", c.id, h.GetVersion()))
		return
	}
	// A frame that is refused below must not cost the master a commit.
	stale := dfs.Version(h.GetVersion()) < c.cfg.version
	if c.primary.gate.readOnly && !stale && !c.cfg.ownerless {
		c.awaitWritableAndUnlock(w)
		return
	}
	if h.GetKind() == dfsv1.MutationKind_APPEND && !w.asked && c.primary.end.needsRecheck(now, c.length) {
		w.asked = true
		c.activateLocked()
		c.mu.Unlock()
		return
	}
	c.popLocked()
	c.primary.touchedAt = now
	cfg, rep, length, tooFew := c.cfg, c.rep, c.length, c.tooFewReplicasLocked()
	end := length // the end of the file, as an offset in the chunk
	if h.GetKind() == dfsv1.MutationKind_APPEND {
		end = max(length, c.primary.end.minOffset)
	}
	c.mu.Unlock()

	if stale {
		w.refuse(0, dfserr.Errorf(dfserr.ErrStaleVersion, "write to chunk %s version %d, which has version %d", c.id, h.GetVersion(), cfg.version))
		return
	}
	if cfg.ownerless {
		w.refuse(0, errOwnerless(c.id))
		return
	}
	if from := h.GetUncheckedFrom(); from != 0 && from <= c.srv.powerFailedAt.Load() {
		w.refuse(0, dfserr.Errorf(dfserr.ErrBusy, "write to chunk %s: the writer has not heard of a power failure", c.id))
		return
	}
	if tooFew {
		w.refuse(0, dfserr.Errorf(dfserr.ErrTooFewReplicas, "write to chunk %s version %d, which has %d replicas", c.id, cfg.version, len(cfg.replicas)))
		return
	}
	if c.answerRetry(w, rep) {
		return
	}
	m := &w.mutation
	if err := c.checkAppend(h); err != nil {
		w.refuse(0, err)
		return
	}
	if err := parseWrite(m, w, cfg.chunkSize, end); err != nil {
		c.recordRefusal(h, err)
		w.refuse(0, dfserr.Errorf(dfserr.Sentinel(err), "write to chunk %s: %v", c.id, err))
		return
	}
	m.Version, m.Verified = cfg.version, true
	c.commitMutation(w, length)
}

// tooFewReplicasLocked reports whether the configuration is too small to acknowledge a write.
func (c *chunk) tooFewReplicasLocked() bool {
	return len(c.cfg.replicas) < dfs.MinReplicas(c.cfg.replication, c.primary.minReplicas)
}

// answerRetry answers a frame whose request is already in the log, and reports whether it did.
func (c *chunk) answerRetry(w *work, rep *store.Replica) bool {
	h := w.client
	if h.GetWriter() == 0 {
		return false
	}
	off, seq, found, err := rep.LookupRequest(h.GetWriter(), h.GetRequest())
	if err == nil && !found && h.GetFirstVersion() != 0 {
		err = rep.CheckRepeatable(dfs.Version(h.GetFirstVersion()))
	}
	if err != nil {
		w.refuse(0, err)
		return true
	}
	if !found {
		return false
	}
	length := off // the length after a truncation
	if k := h.GetKind(); k == dfsv1.MutationKind_WRITE || k == dfsv1.MutationKind_APPEND {
		length += h.GetLength()
	}
	p := pending{seq: seq, ws: w.ws, tag: h.GetTag(), off: off, length: length, holes: -1, sync: h.GetSync()}
	c.mu.Lock()
	if seq <= c.committed {
		c.ackLocked(&p)
	} else if c.ready {
		c.primary.retries = append(c.primary.retries, p)
	} else {
		w.ws.fail(p.tag, dfserr.Errorf(dfserr.ErrLeaseExpired, "write to chunk %s", c.id), 0)
	}
	c.mu.Unlock()
	w.release()
	return true
}

// commitMutation assigns w.mutation the next seq, sends it to the successors and appends it to the
// local log. The caller holds the token.
func (c *chunk) commitMutation(w *work, length int64) {
	m := &w.mutation
	switch m.Kind {
	case store.KindWrite:
		length = max(length, m.Off+m.Len)
	case store.KindTruncate:
		length = m.Off
	}
	// When free space is low, append locally first, so that a full disk fails only this request
	// instead of breaking the chain.
	if c.srv.lowSpace.Load() {
		c.appendFirst(w, length)
		return
	}
	c.mu.Lock()
	if !c.ready {
		c.mu.Unlock()
		w.refuse(0, dfserr.Errorf(dfserr.ErrLeaseExpired, "write to chunk %s", c.id))
		return
	}
	if err := c.takeAppendLocked(w.client, c.localSeq+1); err != nil {
		c.mu.Unlock()
		w.refuse(0, err)
		return
	}
	m.Seq = c.localSeq + 1
	c.primary.pending = append(c.primary.pending, w.pending(length))
	c.sendLocked(w)
	rep, committed := c.rep, c.committed
	c.mu.Unlock()
	c.flushSent(w)
	err := rep.SetCommitted(committed)
	if err == nil {
		err = rep.Append(m)
	}
	c.mu.Lock()
	if err != nil {
		c.appendFailedLocked(m.Seq, err)
	} else {
		c.appendedLocked(m, length)
	}
	c.startSyncLocked()
	c.mu.Unlock()
	w.release()
}

// appendFirst is like commitMutation, but appends locally before it sends the mutation.
func (c *chunk) appendFirst(w *work, length int64) {
	m := &w.mutation
	c.mu.Lock()
	rep, committed := c.rep, c.committed
	m.Seq = c.localSeq + 1
	var refused error
	if !c.ready {
		refused = dfserr.Errorf(dfserr.ErrLeaseExpired, "write to chunk %s", c.id)
	} else {
		refused = c.takeAppendLocked(w.client, m.Seq)
	}
	if refused == nil {
		c.primary.unsent = w
	}
	c.mu.Unlock()
	if refused != nil {
		w.refuse(0, refused)
		return
	}
	err := rep.SetCommitted(committed) // lets compaction reclaim the bytes that this mutation overwrites
	if err == nil {
		err = rep.Append(m)
	}
	c.mu.Lock()
	if c.primary.unsent == nil { // abandonWork has answered the client
		c.stopLocked()
		c.mu.Unlock()
		w.release()
		return
	}
	c.primary.unsent = nil
	if errors.Is(err, dfserr.ErrNoSpace) {
		version, onlyReplica := c.promised, c.cfg == nil || len(c.cfg.replicas) == 1
		c.mu.Unlock()
		if onlyReplica && !rep.CanAdoptVersion() { // a copy could never join
			c.srv.start(func() { w.refuse(c.unlessHistoryGivesWay(c.srv.ctx, version, err)) })
			return
		}
		c.srv.start(func() { w.refuse(c.handOverPrimary(version, err)) })
		return
	}
	if err != nil {
		c.primary.pending = append(c.primary.pending, w.pending(length))
		c.appendFailedLocked(m.Seq, err)
		c.mu.Unlock()
		w.release()
		return
	}
	if c.role != rolePrimary { // fenced meanwhile: a pending entry would never be answered
		c.mu.Unlock()
		w.refuse(0, dfserr.Errorf(dfserr.ErrLeaseExpired, "write to chunk %s", c.id))
		return
	}
	c.primary.pending = append(c.primary.pending, w.pending(length))
	c.sentTo = c.sentTo[:0]
	if c.ready {
		c.sendLocked(w)
	}
	c.appendedLocked(m, length)
	c.startSyncLocked()
	c.mu.Unlock()
	c.flushSent(w)
	w.release()
}

// handOverPrimary asks the master for another primary because the local disk is full. It returns
// the error for the client: ErrNotPrimary if the master chose another or is about to, ErrBusy if
// history gives way, and otherwise full.
func (c *chunk) handOverPrimary(version dfs.Version, full error) (culprit dfs.ServerID, _ error) {
	reply, err := c.srv.callReportFailure(c.srv.ctx, &dfsv1.ReportFailureRequest{
		Chunk: uint64(c.id), Version: uint64(version), Server: uint64(c.srv.ID()), Reason: full.Error(), Full: true,
	})
	if reply.GetFreeing() {
		return 0, errFreeing(full)
	}
	if err != nil || dfs.Version(reply.GetConfig().GetVersion()) == version && !reply.GetMoving() {
		return c.srv.ID(), full
	}
	return c.srv.ID(), dfserr.Errorf(dfserr.ErrNotPrimary, "chunk %s: %v", c.id, full)
}

// unlessHistoryGivesWay is handOverPrimary for a replica that cannot be handed over.
func (c *chunk) unlessHistoryGivesWay(ctx context.Context, version dfs.Version, full error) (culprit dfs.ServerID, _ error) {
	reply, _ := c.srv.callReportFailure(ctx, &dfsv1.ReportFailureRequest{Chunk: uint64(c.id), Version: uint64(version), Full: true})
	if reply.GetFreeing() {
		return 0, errFreeing(full)
	}
	return c.srv.ID(), full
}

func errFreeing(full error) error {
	return dfserr.Errorf(dfserr.ErrBusy, "history is being deleted to make room (%v)", full)
}

// sendLocked queues the mutation on the successors' streams, in order of seq. The caller holds the
// token, and calls flushSent after it releases mu.
func (c *chunk) sendLocked(w *work) {
	c.sentTo = c.sentTo[:0]
	c.chooseFanOutLocked(w.frame.Len())
	sync := w.client.GetSync() && c.piggybackSyncLocked(w.mutation.Seq)
	if len(c.direct) == 0 {
		return
	}
	m, l := &w.mutation, w.link
	l.Chunk, l.Version, l.Seq, l.Kind = uint64(c.id), uint64(m.Version), uint64(m.Seq), kindOf(m.Kind)
	l.Offset, l.Length, l.Writer, l.Request, l.Crcs = m.Off, m.Len, m.Writer, m.Request, m.CRCs
	l.CommittedSeq, l.CutVersion, l.Activation, l.Sync = uint64(c.committed), uint64(m.TruncVersion), c.activation, sync
	l.Chain, l.Config = nil, nil
	if c.introducing {
		l.Config = c.cfg.wire
	}
	if !c.fanOut {
		l.Chain = c.chain[0].rest
	}
	c.notified = c.committed
	used := c.activeLinksLocked()
	for i := range used {
		if c.ready {
			c.forwardLocked(w, &used[i], m.Seq)
		}
	}
}

// appendedLocked records that a mutation is in the local log.
func (c *chunk) appendedLocked(m *store.Mutation, length int64) {
	c.localSeq, c.length = m.Seq, length
	c.srv.countStored(m)
	for i := len(c.primary.pending) - 1; i >= 0 && c.primary.pending[i].seq >= m.Seq; i-- {
		if c.primary.pending[i].seq == m.Seq {
			c.primary.pending[i].holes = m.Holes
		}
	}
	if c.ready {
		c.advanceLocked()
	}
}

// appendFailedLocked handles a failed local append of a mutation that secondaries may already have.
// The local replica must leave the configuration.
func (c *chunk) appendFailedLocked(seq dfs.Seq, err error) {
	kept := c.primary.pending[:0]
	for _, p := range c.primary.pending {
		if p.seq != seq {
			kept = append(kept, p)
			continue
		}
		p.ws.fail(p.tag, asRefresh(err), c.srv.ID())
	}
	c.primary.pending = kept
	c.srv.log.Error("append to replica failed", "chunk", c.id, "seq", seq, "error", err)
	c.breakLocked(&failure{server: c.srv.ID(), version: c.promised, reason: err.Error(), corrupt: errors.Is(err, dfserr.ErrCorrupt)})
}

// asRefresh converts a local failure into an error that makes the client fetch a new configuration.
func asRefresh(err error) error {
	switch dfserr.ClassOf(err) {
	case dfserr.Refresh, dfserr.Backoff:
		return err
	default:
		return dfserr.Errorf(dfserr.ErrNotPrimary, "%v", err)
	}
}

// downAcked processes an acknowledgement from a successor.
func (c *chunk) downAcked(d *downstream, ack *dfsv1.ForwardAck) {
	var flush *forwardStream
	defer func() { flush.flush() }()
	c.mu.Lock()
	defer c.mu.Unlock()
	l := c.linkOverLocked(d)
	if l == nil || !c.ready || ack.GetActivation() != c.activation {
		return
	}
	if ack.GetErrorReason() != "" {
		c.downRefusedLocked(dfserr.FromReason(ack.GetErrorReason(), ack.GetErrorText()), cmp.Or(dfs.ServerID(ack.GetFailedServer()), l.server))
		return
	}
	if synced := dfs.Seq(ack.GetSyncedSeq()); synced > l.synced && synced <= c.syncRequested {
		l.synced, l.syncProgressAt = synced, time.Now()
		c.wakeSyncedLocked()
	}
	seq := dfs.Seq(ack.GetSeq())
	if seq <= l.acked || seq > l.sent {
		return
	}
	d.acked(int64(seq - l.acked))
	l.acked = seq
	if seq < l.sent {
		l.progressAt = time.Now()
	}
	if c.role == rolePrimary {
		c.advanceLocked()
	} else {
		flush = c.ackUpstreamLocked()
	}
}

// downRefusedLocked handles an error that came up the chain.
func (c *chunk) downRefusedLocked(err error, server dfs.ServerID) {
	if c.role != rolePrimary {
		c.failUpstreamLocked(err, server)
		return
	}
	c.srv.log.Warn("replica rejected a mutation", "chunk", c.id, "version", c.promised, "server", server, "error", err)
	// A replica that is no longer prepared, as after a restart, only needs a new activation. Other
	// errors are reported to the master.
	if errors.Is(err, dfserr.ErrLeaseExpired) || errors.Is(err, dfserr.ErrStaleVersion) || errors.Is(err, dfserr.ErrBusy) {
		c.breakLocked(nil)
		return
	}
	c.breakLocked(&failure{server: server, version: c.promised, reason: err.Error(), corrupt: errors.Is(err, dfserr.ErrCorrupt)})
}

// downFailed handles the failure of a stream to a successor.
func (c *chunk) downFailed(d *downstream, err error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	l := c.linkOverLocked(d)
	if l == nil {
		return
	}
	if !c.awaitsReplyLocked(l) || !c.ready { // nothing was in flight: the next mutation opens a new stream
		l.down = nil
		return
	}
	c.downLostLocked(l.server, err)
}

// downLostLocked handles an unreachable or overdue replica, whose mutations will never be
// acknowledged.
func (c *chunk) downLostLocked(next dfs.ServerID, err error) {
	c.srv.log.Warn("next replica in the chain failed", "chunk", c.id, "version", c.promised, "server", next, "error", err)
	if c.role == rolePrimary {
		c.breakLocked(&failure{server: next, version: c.promised, reason: err.Error()})
		return
	}
	c.failUpstreamLocked(dfserr.Errorf(dfserr.ErrUnavailable, "forward to chunkserver %s: %v", next, err), next)
}

// failUpstreamLocked notifies the predecessor that mutations failed on this server or further down
// the chain, and stops accepting mutations.
func (c *chunk) failUpstreamLocked(err error, server dfs.ServerID) {
	up, link := c.secondary.upstream, c.linkLocked()
	c.breakLocked(nil)
	if up != nil {
		up.fail(link, err, server)
	}
}

// linkLocked returns a header that names the chunk and its activation, for acknowledgements.
func (c *chunk) linkLocked() *dfsv1.ForwardHeader {
	return &dfsv1.ForwardHeader{Chunk: uint64(c.id), Version: uint64(c.promised), Activation: c.activation}
}

// parseWrite validates a client's frame and converts it into a mutation, without version and seq.
// end is the lowest offset for an append.
func parseWrite(m *store.Mutation, w *work, chunkSize, end int64) error {
	h, n := w.client, int64(w.frame.Len())
	bad := func(format string, args ...any) error { return dfserr.Errorf(dfserr.ErrInvalid, format, args...) }
	m.Off, m.Len, m.Writer, m.Request = h.GetOffset(), h.GetLength(), h.GetWriter(), h.GetRequest()
	if h.GetWriter() != 0 && h.GetRequest() == 0 {
		return bad("request 0 of a writer")
	}
	kind := h.GetKind()
	switch kind {
	case dfsv1.MutationKind_WRITE, dfsv1.MutationKind_APPEND:
		if n == 0 || n > dfs.FrameSize || h.GetLength() != n {
			return bad("%d bytes of data, %d announced, at most %d allowed", n, h.GetLength(), dfs.FrameSize)
		}
	default:
		if n != 0 {
			return bad("%d bytes of data in a mutation that takes none", n)
		}
	}
	switch kind {
	case dfsv1.MutationKind_WRITE:
		m.Kind, m.CRCs, m.Data = store.KindWrite, h.GetCrcs(), w.frame.Pieces()
		if !dfs.CheckRange(m.Off, m.Len, chunkSize) {
			return bad("range of %d bytes at %d in a chunk of %d", m.Len, m.Off, chunkSize)
		}
		if len(m.CRCs) != dfs.BlockPieces(m.Off, m.Len) {
			return bad("%d checksums for %d pieces", len(m.CRCs), dfs.BlockPieces(m.Off, m.Len))
		}
		if !slices.Equal(m.CRCs, dfs.BlockCRCsV(m.Off, m.Data)) {
			return dfserr.Errorf(dfserr.ErrCorrupt, "%d bytes at %d do not match the checksums sent with them", m.Len, m.Off)
		}
	case dfsv1.MutationKind_APPEND:
		m.Kind, m.Data = store.KindWrite, w.frame.Pieces()
		if !dfs.CheckRange(h.GetMinOffset(), 0, chunkSize) {
			return bad("append at %d or later in a chunk of %d", h.GetMinOffset(), chunkSize)
		}
		m.Off = max(end, h.GetMinOffset())
		if !dfs.CheckRange(m.Off, m.Len, chunkSize) {
			return dfserr.Errorf(dfserr.ErrChunkFull, "append of %d bytes at %d in a chunk of %d", m.Len, m.Off, chunkSize)
		}
		m.CRCs = dfs.BlockCRCsV(m.Off, m.Data)
		if combinePieces(m.CRCs, m.Off, m.Len) != h.GetAppendCrc() {
			return dfserr.Errorf(dfserr.ErrCorrupt, "%d bytes to append do not match the checksum sent with them", m.Len)
		}
	case dfsv1.MutationKind_ZERO:
		m.Kind = store.KindZero
		if m.Len <= 0 || !dfs.CheckRange(m.Off, m.Len, chunkSize) {
			return bad("zeroing of %d bytes at %d in a chunk of %d", m.Len, m.Off, chunkSize)
		}
	case dfsv1.MutationKind_TRUNCATE:
		m.Kind = store.KindTruncate
		if m.Len != 0 || !dfs.CheckRange(m.Off, 0, chunkSize) {
			return bad("truncation to %d in a chunk of %d", m.Off, chunkSize)
		}
	default:
		return dfserr.Errorf(dfserr.ErrUnsupported, "mutation of kind %d", kind)
	}
	return nil
}

// combinePieces returns the CRC of n bytes at off from those of their pieces.
func combinePieces(crcs []uint32, off, n int64) uint32 {
	whole, blockLeft := uint32(0), dfs.BlockSize-off%dfs.BlockSize
	for _, crc := range crcs {
		size := min(blockLeft, n)
		whole = dfs.CombineCRC(whole, crc, size)
		n, blockLeft = n-size, dfs.BlockSize
	}
	return whole
}

// kindOf converts a store.Kind to its wire form.
func kindOf(k store.Kind) dfsv1.MutationKind {
	switch k {
	case store.KindZero:
		return dfsv1.MutationKind_ZERO
	case store.KindTruncate:
		return dfsv1.MutationKind_TRUNCATE
	default:
		return dfsv1.MutationKind_WRITE
	}
}
