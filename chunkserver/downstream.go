package chunkserver

import (
	"context"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/protobuf/proto"

	"dfs/internal/async"
	"dfs/internal/dfs"
	"dfs/internal/dfserr"
	"dfs/internal/rpc"
	dfsv1 "dfs/proto/dfs/v1"
)

// The calling goroutine sends a frame itself if it has at most inlineSend bytes and at most
// inlineOutstanding such mutations are in flight. That much fits into gRPC's 64 KiB buffer per
// stream, so the send cannot block.
const (
	inlineSend        = 12 * dfs.KiB
	inlineOutstanding = 3
)

// route identifies a stream: the successor, the number of hops that its frames make after it, and
// the lane of its chunks.
type route struct {
	server dfs.ServerID
	hops   int
	lane   rpc.Lane
}

// downstream is a stream of mutations to a successor, shared by all chunks with the same route. The
// successor gives each stream its own memory window, so a frame waits only for frames with fewer
// hops left, and chains cannot deadlock. The stream ends at its first error, and then notifies
// every chunk that uses it.
type downstream struct {
	route
	srv    *Server
	cancel context.CancelFunc
	wake   chan struct{} // holds at most one token: the queue has frames, or the stream is closed

	// outstanding counts the queued or sent mutations that are neither acknowledged nor abandoned.
	outstanding atomic.Int64
	mayBeFull   atomic.Bool // large or abandoned mutations may be in flight
	batching    atomic.Bool // the successor accepts batched frames
	gotAck      atomic.Bool // an acknowledgement has arrived since the last check
	quietChecks int         // consecutive checks with outstanding mutations and no ack; owned by watchSuccessors

	mu         sync.Mutex
	stream     grpc.BidiStreamingClient[dfsv1.ForwardFrame, dfsv1.ForwardAck] // guarded by mu; nil until open
	queue      []*work                                                        // guarded by mu
	batch      []*work                                                        // guarded by mu: taken from queue, and not sent yet
	sending    bool                                                           // guarded by mu: a goroutine is in SendMsg
	sendingAt  time.Time                                                      // guarded by mu: start of that send
	sentBytes  int64                                                          // the connection's byte count at progressAt; owned by housekeeping
	progressAt time.Time                                                      // when that count last grew; owned by housekeeping
	closed     error                                                          // guarded by mu: why the stream ended
	users      map[*chunk]struct{}                                            // guarded by mu

	// Guarded by mu too. relays is nil unless the stream is open and its successor supports them.
	relays    map[uint64]*relay // those that are open, by id
	lastRelay uint64            // the last id assigned
	roundTrip time.Duration     // the shortest one measured
}

// downstreams holds the open streams, one per route.
type downstreams struct {
	srv *Server
	mu  sync.Mutex
	m   map[route]*downstream // guarded by mu
}

// get returns the stream for a route, and creates it if needed. It does not block: a stream that
// cannot be opened fails later.
func (ds *downstreams) get(r route) (*downstream, error) {
	ds.mu.Lock()
	defer ds.mu.Unlock()
	if d := ds.m[r]; d != nil {
		return d, nil
	}
	client, err := ds.srv.dataPeer(r.server, r.lane)
	if err != nil {
		return nil, err
	}
	ctx, cancel := context.WithCancel(ds.srv.ctx)
	d := &downstream{route: r, srv: ds.srv, cancel: cancel, wake: make(chan struct{}, 1), users: make(map[*chunk]struct{})}
	ds.m[r] = d
	ds.srv.start(func() { d.run(ctx, client) })
	return d, nil
}

// all returns the open streams.
func (ds *downstreams) all() []*downstream {
	ds.mu.Lock()
	defer ds.mu.Unlock()
	list := make([]*downstream, 0, len(ds.m))
	for _, d := range ds.m {
		list = append(list, d)
	}
	return list
}

// drop forgets a stream that has failed.
func (ds *downstreams) drop(d *downstream) {
	ds.mu.Lock()
	defer ds.mu.Unlock()
	if ds.m[d.route] == d {
		delete(ds.m, d.route)
	}
}

// join registers a chunk to be notified when the stream fails.
func (d *downstream) join(c *chunk) error {
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.closed != nil {
		return d.closed
	}
	d.users[c] = struct{}{}
	return nil
}

// leave unregisters a chunk, which abandons unacked outstanding mutations.
func (d *downstream) leave(c *chunk, unacked int64) {
	if unacked > 0 {
		d.mayBeFull.Store(true)
		d.outstanding.Add(-unacked)
	}
	d.mu.Lock()
	defer d.mu.Unlock()
	delete(d.users, c)
}

// acked records that the successor has acknowledged n mutations.
func (d *downstream) acked(n int64) {
	if d.outstanding.Add(-n) == 0 {
		d.mayBeFull.Store(false)
	}
}

// push queues a frame and takes over one reference to its payload. Calls for one chunk must come in
// order of seq.
func (d *downstream) push(w *work) {
	if w.link.GetKind() != dfsv1.MutationKind_MUTATION_UNSPECIFIED {
		d.outstanding.Add(1)
	}
	if w.frame.Len() > inlineSend {
		d.mayBeFull.Store(true)
	}
	d.mu.Lock()
	if d.closed != nil {
		d.mu.Unlock()
		w.release()
		return
	}
	d.queue = append(d.queue, w)
	d.mu.Unlock()
}

// flush sends the queued frames: inline if that cannot block, otherwise on the stream's goroutine.
// w is the frame that the caller pushed.
func (d *downstream) flush(w *work) {
	inline := w.frame.Len() <= inlineSend && d.outstanding.Load() <= inlineOutstanding && !d.mayBeFull.Load()
	if inline {
		d.mu.Lock()
		if d.stream != nil && !d.sending && len(d.queue) == 1 && len(d.relays) == 0 && d.closed == nil {
			d.sendQueueLocked()
			more := len(d.queue) > 0
			d.mu.Unlock()
			if !more {
				return
			}
		} else {
			d.mu.Unlock()
		}
	}
	d.wakeUp()
}

// wakeUp makes the stream's goroutine check the queue.
func (d *downstream) wakeUp() {
	async.Wake(d.wake)
}

// sendQueueLocked sends the queued frames. It sets sending and releases mu during each send.
func (d *downstream) sendQueueLocked() {
	batch := d.queue
	d.queue = nil
	d.sending = true
	stream := d.stream
	frame := rpc.Frame{}
	for len(batch) > 0 {
		d.sendingAt, d.batch = time.Now(), batch
		n := 1
		if d.batching.Load() {
			n = batchLen(batch)
		}
		relayed := n == 1 && d.claimLocked(batch[0].relay)
		d.mu.Unlock()
		switch {
		case relayed:
			// With fan-out, other streams send the same header.
			h := proto.CloneOf(batch[0].link)
			h.Relay = batch[0].relay.id
			frame.Header, frame.Data = h, nil
		case n == 1:
			frame.Header, frame.Data = batch[0].link, batch[0].frame.Data
		default:
			frame.Header, frame.Data = mergeFrames(batch[:n])
		}
		err := stream.SendMsg(&frame)
		for _, w := range batch[:n] {
			w.release()
		}
		d.mu.Lock()
		clear(batch[:n])
		batch = batch[n:]
		if err != nil || d.closed != nil { // receive learns the cause; here it is enough to drop the rest
			d.mu.Unlock()
			for _, w := range batch {
				w.release()
			}
			d.mu.Lock()
			break
		}
	}
	d.sending, d.batch = false, nil
}

// hasQueued reports whether frames of a chunk are still waiting to be sent.
func (d *downstream) hasQueued(id dfs.ChunkID) bool {
	d.mu.Lock()
	defer d.mu.Unlock()
	of := func(w *work) bool { return dfs.ChunkID(w.link.GetChunk()) == id }
	return slices.ContainsFunc(d.batch, of) || slices.ContainsFunc(d.queue, of)
}

// run opens the stream and sends what the queue holds until the stream fails.
func (d *downstream) run(ctx context.Context, client dfsv1.ChunkClient) {
	stream, err := client.Forward(ctx)
	if err != nil {
		d.fail(err)
		return
	}
	d.mu.Lock()
	if d.closed != nil {
		d.mu.Unlock()
		return
	}
	d.stream = stream
	d.mu.Unlock()
	d.srv.start(func() { d.receive(stream) })
	for {
		d.mu.Lock()
		for len(d.queue) > 0 && !d.sending && d.closed == nil {
			d.sendQueueLocked()
		}
		closed := d.closed
		d.mu.Unlock()
		if closed != nil {
			return
		}
		<-d.wake // woken by flush and by fail
	}
}

// receive processes acknowledgements until the stream fails.
func (d *downstream) receive(stream grpc.BidiStreamingClient[dfsv1.ForwardFrame, dfsv1.ForwardAck]) {
	openedAt := time.Now()
	d.batching.Store(rpc.AcceptsBatching(stream))
	if rpc.PieceSize(stream) > 0 { // such a server sends its header at once
		d.mu.Lock()
		if d.closed == nil {
			d.relays, d.roundTrip = map[uint64]*relay{}, time.Since(openedAt)
		}
		d.mu.Unlock()
	}
	ack := new(dfsv1.ForwardAck)
	for {
		if err := stream.RecvMsg(ack); err != nil {
			d.fail(err)
			return
		}
		if ack.GetRelay() != 0 {
			d.relayAnswered(ack)
			continue
		}
		d.gotAck.Store(true)
		if c := d.srv.chunks.find(dfs.ChunkID(ack.GetChunk())); c != nil { // an evicted chunk has no activation to acknowledge
			c.downAcked(d, ack)
		}
	}
}

// fail ends the stream, and notifies its chunks on the calling goroutine.
func (d *downstream) fail(err error) {
	d.mu.Lock()
	if d.closed != nil {
		d.mu.Unlock()
		return
	}
	d.closed = dfserr.Errorf(dfserr.ErrUnavailable, "forward stream to chunkserver %s: %v", d.server, err)
	users, queue := d.users, d.queue
	d.users, d.queue, d.relays = nil, nil, nil
	d.mu.Unlock()
	d.cancel()
	d.srv.downs.drop(d)
	d.wakeUp()
	for _, w := range queue {
		w.release()
	}
	for c := range users {
		c.downFailed(d, d.closed)
	}
}

// needsFlush reports whether frames are queued and no goroutine is sending.
func (d *downstream) needsFlush() bool {
	d.mu.Lock()
	defer d.mu.Unlock()
	return len(d.queue) > 0 && !d.sending
}

// watchSuccessors fails the streams to successors that acknowledge nothing and that the failure
// detector considers stopped.
func (s *Server) watchSuccessors() {
	for _, d := range s.downs.all() {
		if d.needsFlush() { // deferred in an outbox whose owner is blocked on a disk
			d.wakeUp()
		}
		if d.gotAck.Swap(false) || d.outstanding.Load() == 0 {
			d.quietChecks = 0
			continue
		}
		if d.quietChecks++; d.quietChecks > int(dfs.AskAfter/watchInterval) && s.detector.Stopped(d.server) {
			d.fail(dfserr.Errorf(dfserr.ErrUnavailable, "the chunkserver does not respond"))
		}
	}
}

// progressFactor multiplies a mutation's timeout while its successor makes progress, which may be
// on other chunks.
const progressFactor = 4

// ackedWithin reports whether the successor was idle, or acknowledged something, within the
// interval.
func (d *downstream) ackedWithin(within time.Duration) bool {
	return time.Duration(d.quietChecks)*watchInterval < within
}

// waitsForNext reports whether the successor may just be waiting for a server further down the
// chain. It then repeats its acknowledgements until it reports that server.
func (d *downstream) waitsForNext(timeout time.Duration) bool {
	return d.hops > 0 && d.ackedWithin(timeout)
}

// makesProgress reports whether there is evidence that an unacknowledged mutation is merely behind
// a slow link. timeout is the mutation's timeout. Only housekeeping may call makesProgress.
func (d *downstream) makesProgress(now time.Time, timeout time.Duration) bool {
	if d.waitsForNext(timeout) {
		return true
	}
	// gRPC accepts a whole frame at once, and a link that many connections share can take longer
	// than a timeout to deliver it. The connection then carries data while nothing is acknowledged.
	return now.Sub(d.progressAt) <= timeout && !d.ackedWithin(d.srv.cfg.StallTimeout)
}

// blocked reports whether the successor has stopped reading: the current send has lasted longer
// than timeout, or progressFactor times as long if the connection still carries data over links
// without a verdict. A full window is no fault of a successor that waits for the next server.
func (d *downstream) blocked(now time.Time, timeout time.Duration) bool {
	if addr, err := d.srv.members.lookup(d.server); err == nil {
		if n := d.srv.data.LaneTraffic(addr, d.server, d.lane).Sent; n >= d.sentBytes+rpc.Moved {
			d.sentBytes, d.progressAt = n, now
		}
	}
	d.mu.Lock()
	defer d.mu.Unlock()
	took := now.Sub(d.sendingAt)
	slow := d.srv.verdicts.slowLink(d.server) || d.srv.verdicts.slowLink(d.srv.ID())
	return d.sending && took > timeout && !d.waitsForNext(timeout) && (now.Sub(d.progressAt) > timeout || took > progressFactor*timeout && !slow)
}
