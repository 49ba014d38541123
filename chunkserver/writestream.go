package chunkserver

import (
	"context"
	"errors"
	"sync"
	"time"

	"google.golang.org/grpc"

	"dfs/internal/async"
	"dfs/internal/dfs"
	"dfs/internal/dfserr"
	"dfs/internal/meter"
	"dfs/internal/rpc"
	dfsv1 "dfs/proto/dfs/v1"
)

// maxUnanswered bounds the unanswered frames of one Write stream. The server stops reading from a
// client that does not read its acknowledgements.
const maxUnanswered = 16 * 1024

// clientAck is a queued acknowledgement for a client.
type clientAck struct {
	tag     uint64
	off     int64
	seq     dfs.Seq
	length  int64
	holes   int64 // -1: not counted
	synced  bool
	err     error
	server  dfs.ServerID
	arrived arrival // zero if err is set

	activation uint64  // the primary's activation; 0: it has ended
	began      dfs.Seq // last seq in the log when that activation began
}

// writeStream is the serving end of a client's stream. One goroutine sends the acknowledgements, so
// that no chunk waits for a client that does not read them.
type writeStream struct {
	stream grpc.BidiStreamingServer[dfsv1.WriteFrame, dfsv1.WriteAck]
	window *window
	wake   chan struct{} // holds at most one token: there is something to send
	sent   chan struct{} // holds at most one token: something was sent

	mu         sync.Mutex
	acks       []clientAck // guarded by mu
	unanswered int         // guarded by mu: received frames whose acknowledgement has not been sent
}

// Write receives mutations from a client, for any number of chunks.
func (h *handlers) Write(stream grpc.BidiStreamingServer[dfsv1.WriteFrame, dfsv1.WriteAck]) error {
	s := h.srv
	if err := s.offerFraming(stream); err != nil {
		return err
	}
	limit := s.cfg.StreamWindow
	if rpc.IsWide(stream) { // its client sends more than a chunk's queue holds, and the rest must wait
		limit = min(limit, s.cfg.ChunkQueue)
	}
	ws := &writeStream{stream: stream, window: s.memory.window(fromClients, limit), wake: make(chan struct{}, 1), sent: make(chan struct{}, 1)}
	ctx, cancel := context.WithCancel(stream.Context())
	sender := make(chan error, 1)
	go func() {
		err := ws.send(ctx, s)
		cancel()
		sender <- err
	}()
	err := ws.receive(ctx, s)
	if err == nil {
		err = ws.drain(ctx)
	}
	cancel()
	if sendErr := <-sender; err == nil && !errors.Is(sendErr, context.Canceled) {
		err = sendErr
	}
	return err
}

// offerFraming tells the caller of a stream that it may send batches and pieces.
func (s *Server) offerFraming(stream grpc.ServerStream) error {
	if err := rpc.OfferPieces(stream, s.cfg.PieceSize); err != nil {
		return err
	}
	return rpc.OfferBatching(stream)
}

// receive dispatches frames until the client closes its side of the stream.
func (ws *writeStream) receive(ctx context.Context, s *Server) error {
	from := rpc.NewReceiver(ws.stream)
	return s.readStream(func() (none inlineWork, _ error) {
		w := &work{ws: ws, window: ws.window, client: new(dfsv1.WriteHeader), link: new(dfsv1.ForwardHeader)}
		w.frame.Header = w.client
		w.holders.Store(1)
		if err := w.receive(ctx, from); err != nil {
			return none, err
		}
		if w.client.GetInPieces() {
			if err := ws.receivePieces(ctx, s, from, w); err != nil {
				w.relay.drop() // now, because its queued pieces may keep w for long
				w.release()
				return none, err
			}
		}
		frames, err := w.split()
		if err != nil {
			return none, err
		}
		now := time.Now()
		for _, w := range frames {
			w.arrived = arrival{now, int64(w.frame.Len())}
		}
		ws.mu.Lock()
		ws.unanswered += len(frames)
		ws.mu.Unlock()
		if err := ws.await(ctx, maxUnanswered); err != nil {
			for _, w := range frames {
				w.release()
			}
			return none, err
		}
		return s.dispatch(frames, func(w *work) (dfs.ChunkID, error) {
			id := dfs.ChunkID(w.client.GetChunk())
			return id, s.authorizeClient(ctx, id, w.client.GetPermit(), true)
		}), nil
	})
}

// await waits until at most n frames are unanswered.
func (ws *writeStream) await(ctx context.Context, n int) error {
	for {
		ws.mu.Lock()
		ok := ws.unanswered <= n
		ws.mu.Unlock()
		if ok {
			return nil
		}
		select {
		case <-ws.sent:
		case <-ctx.Done():
			return dfserr.Errorf(context.Cause(ctx), "acknowledge writes")
		}
	}
}

// drain waits until every frame has been answered.
func (ws *writeStream) drain(ctx context.Context) error { return ws.await(ctx, 0) }

// fail answers a mutation that was refused or whose outcome is unknown. server is the replica that
// failed, or 0. It does not block.
func (ws *writeStream) fail(tag uint64, err error, server dfs.ServerID) {
	ws.put(clientAck{tag: tag, err: err, server: server})
}

// put queues an acknowledgement. It does not block.
func (ws *writeStream) put(a clientAck) {
	ws.mu.Lock()
	ws.acks = append(ws.acks, a)
	first := len(ws.acks) == 1
	ws.mu.Unlock()
	if first {
		async.Wake(ws.wake)
	}
}

// send sends acknowledgements until ctx ends or the stream breaks.
func (ws *writeStream) send(ctx context.Context, s *Server) error {
	who, _ := meter.Caller(ctx) // only clients write
	msg := new(dfsv1.WriteAck)
	var spare []clientAck
	for {
		ws.mu.Lock()
		batch := ws.acks
		ws.acks = spare[:0]
		ws.mu.Unlock()
		if len(batch) == 0 {
			spare = batch
			select {
			case <-ws.wake:
				continue
			case <-ctx.Done():
				return dfserr.Errorf(context.Canceled, "acknowledge writes")
			}
		}
		s.countAcks(who, batch)
		for i := range batch {
			batch[i].fill(msg)
			msg.PowerFailedAt = s.powerFailedAt.Load()
			if err := ws.stream.SendMsg(msg); err != nil {
				return err
			}
		}
		ws.mu.Lock()
		ws.unanswered -= len(batch)
		ws.mu.Unlock()
		async.Wake(ws.sent)
		clear(batch)
		spare = batch
	}
}

// fill writes the acknowledgement into a message.
func (a *clientAck) fill(msg *dfsv1.WriteAck) {
	msg.Reset()
	msg.Tag = a.tag
	if a.err != nil {
		msg.ErrorReason, msg.ErrorText, msg.FailedServer = dfserr.Reason(a.err), a.err.Error(), uint64(a.server)
		return
	}
	msg.Offset, msg.Seq, msg.ChunkLength, msg.Synced = a.off, uint64(a.seq), a.length, a.synced
	msg.Activation, msg.BeganSeq = a.activation, uint64(a.began)
	if a.holes >= 0 {
		msg.Counted, msg.Holes = true, a.holes
	}
}
