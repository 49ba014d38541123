package chunkserver

import (
	"context"
	"errors"
	"io"
	"time"

	"dfs/internal/dfs"
	"dfs/internal/dfserr"
	"dfs/internal/rpc"
	dfsv1 "dfs/proto/dfs/v1"
)

// This file receives data that arrives in pieces, and relay.go passes the pieces on
// (docs/design/write-path.md). A chunk sees only whole frames, so pieces have no part in ordering,
// retries, checksums or the log, and no chunk waits for them.

// receivePieces reads the data that follows a client's header, and relays it meanwhile. After an
// error, the caller must release w and end the stream.
func (ws *writeStream) receivePieces(ctx context.Context, s *Server, from *rpc.Receiver, w *work) error {
	h, length := w.client, w.client.GetLength()
	if w.frame.Len() > 0 || len(h.GetEach()) > 0 || length <= 0 || length > dfs.FrameSize {
		return dfserr.Errorf(dfserr.ErrInvalid, "a frame with %d bytes and %d mutations announces %d bytes in pieces",
			w.frame.Len(), len(h.GetEach()), length)
	}
	// The stream must not hold memory for this frame while it waits for more: many streams that
	// did could fill the pool, and wait for one another.
	charge := w.charged + length
	w.window.release(w.charged)
	w.charged = 0
	if err := w.window.acquire(ctx, charge); err != nil {
		return err
	}
	w.charged = charge

	if id := dfs.ChunkID(h.GetChunk()); s.authorizeClient(ctx, id, h.GetPermit(), true) == nil {
		s.relayAsPrimary(w)
	}
	// A client that stalls must not keep the secondaries' memory from others.
	timeout := busyFactor * s.cfg.StallTimeout
	stalled := time.AfterFunc(timeout, w.relay.drop)
	defer stalled.Stop()
	allowed := length + frameOverhead // for the messages, whose buffers the data keeps alive
	admit := func(n int) error {
		if allowed -= int64(n); allowed < 0 {
			return dfserr.Errorf(dfserr.ErrInvalid, "the pieces exceed the %d bytes that were announced", length)
		}
		return nil
	}
	for int64(w.frame.Len()) < length {
		var piece rpc.Frame
		err := from.Receive(&piece, admit)
		if errors.Is(err, io.EOF) {
			return dfserr.Errorf(dfserr.ErrInvalid, "the stream ends after %d of %d bytes in pieces", w.frame.Len(), length)
		}
		if err == nil {
			err = w.addPiece(&piece, length)
		}
		if err != nil {
			return err
		}
		stalled.Reset(timeout)
	}
	return nil
}

// addPiece moves a piece's data to the end of w's, which may grow to length bytes, and relays it.
func (w *work) addPiece(piece *rpc.Frame, length int64) error {
	if n := piece.Len(); n == 0 || int64(w.frame.Len()+n) > length {
		piece.Free()
		return dfserr.Errorf(dfserr.ErrInvalid, "a piece of %d bytes follows %d of %d", n, w.frame.Len(), length)
	}
	w.relay.send(w, piece.Data)
	w.frame.Data = append(w.frame.Data, piece.Take()...)
	return nil
}

// relayAsPrimary starts to relay a client's frame, if this server would now send its mutation to a
// single successor.
func (s *Server) relayAsPrimary(w *work) {
	c := s.chunks.find(dfs.ChunkID(w.client.GetChunk()))
	if c == nil {
		return
	}
	begin := &dfsv1.ForwardHeader{Chunk: w.client.GetChunk(), Version: w.client.GetVersion(), Length: w.client.GetLength()}
	c.mu.Lock()
	if c.usableLocked(s.boot.Now()) && c.promised == dfs.Version(begin.GetVersion()) {
		chained := begin.GetLength() >= s.cfg.SpreadBelow && (!c.fanOut || c.allAckedLocked())
		if begin.Activation = c.activation; chained || len(c.direct) == 1 {
			begin.Chain = dfs.Recast[uint64](c.cfg.replicas[1:])
		}
	}
	c.mu.Unlock()
	s.startRelay(w, begin)
}

// stagedData is the data of a relay that a secondary is receiving, or has received.
type stagedData struct {
	*work        // holds the data, its memory and the onward relay
	length int64 // as announced
}

// stage handles a frame that is a step of a relay, and releases it.
func (f *forwardStream) stage(w *work) error {
	defer w.release()
	id := w.link.GetRelay()
	staged, ok := f.staged[id]
	switch step := w.link.GetRelayStep(); {
	case step == dfsv1.RelayStep_RELAY_BEGIN && !ok:
		f.window.raiseClass(len(w.link.GetChain()))
		f.answerRelay(id, f.beginStaging(w.link))
	case step == dfsv1.RelayStep_RELAY_BEGIN:
		return dfserr.Errorf(dfserr.ErrInvalid, "relay %d begins twice", id)
	case !ok: // it was refused
	case step == dfsv1.RelayStep_RELAY_PIECE:
		return staged.addPiece(&w.frame, staged.length)
	default:
		delete(f.staged, id)
		staged.release()
	}
	return nil
}

// beginStaging reserves memory for a relay and extends it along the chain, or returns why not. It
// never waits for memory, because staged data depends on a client and not only on later hops.
func (f *forwardStream) beginStaging(begin *dfsv1.ForwardHeader) error {
	s, length := f.srv, begin.GetLength()
	c := s.chunks.find(dfs.ChunkID(begin.GetChunk()))
	if c == nil || length <= 0 || length > dfs.FrameSize || !c.takesRelay(f.from, begin) {
		return dfserr.Errorf(dfserr.ErrLeaseExpired, "relay %d bytes to chunk %s version %d: not prepared for that",
			length, dfs.ChunkID(begin.GetChunk()), begin.GetVersion())
	}
	w := &work{window: f.stagingWindow, charged: length + frameOverhead}
	if !w.window.tryAcquire(w.charged) {
		return dfserr.Errorf(dfserr.ErrBusy, "relay to chunk %s: no memory is free", c.id)
	}
	w.holders.Store(1)
	f.staged[begin.GetRelay()] = stagedData{w, length}
	s.startRelay(w, &dfsv1.ForwardHeader{
		Chunk: begin.GetChunk(), Version: begin.GetVersion(), Activation: begin.GetActivation(), Length: length, Chain: begin.GetChain(),
	})
	return nil
}

// takesRelay reports whether this secondary would accept a mutation with such a header.
func (c *chunk) takesRelay(from dfs.ServerID, begin *dfsv1.ForwardHeader) bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.checkLinkLocked(begin) != nil || !c.cfg.precedes(from, c.srv.ID()) {
		return false
	}
	return len(begin.GetChain()) == 0 || c.cfg.precedes(c.srv.ID(), dfs.ServerID(begin.GetChain()[0]))
}

// answerRelay tells the predecessor whether this server keeps the data of a relay.
func (f *forwardStream) answerRelay(id uint64, refusal error) {
	f.mu.Lock()
	f.out = append(f.out, outAck{relay: id, err: refusal})
	f.mu.Unlock()
	f.flush()
}

// claimStaged gives a mutation the data that was relayed ahead of it. A predecessor names only data
// that this stream has confirmed and received completely.
func (f *forwardStream) claimStaged(w *work) error {
	id := w.link.GetRelay()
	staged, ok := f.staged[id]
	if !ok || int64(staged.frame.Len()) != staged.length || w.frame.Len() > 0 || len(w.link.GetEach()) > 0 {
		return dfserr.Errorf(dfserr.ErrInvalid, "mutation %d of chunk %s cannot take its data from relay %d",
			w.link.GetSeq(), dfs.ChunkID(w.link.GetChunk()), id)
	}
	delete(f.staged, id)
	w.frame.Data, w.owner, w.relay, w.link.Relay = staged.frame.Take(), staged.work, staged.relay, 0
	return nil
}
