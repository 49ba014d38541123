package chunkio

import (
	"cmp"
	"context"
	"errors"
	"math"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/mem"

	"dfs/internal/async"
	"dfs/internal/dfs"
	"dfs/internal/dfserr"
	"dfs/internal/rpc"
	dfsv1 "dfs/proto/dfs/v1"
)

// slowFactor is the multiple of AckTimeout that a responsive server may take for a write, counted
// from the last progress: an acknowledgement for the same chunk, or bytes sent to the server. The
// server finds out sooner which replica delays it, and resending would only burden a slow link.
const slowFactor = 20

// streamIdle is how long a stream without anything outstanding is kept.
const streamIdle = time.Minute

// wideStreamIdle replaces streamIdle for a wide stream, because a server has only a few.
const wideStreamIdle = 3 * time.Second

// sending is one attempt of a mutation on a stream.
type sending struct {
	p       *Pending
	header  *dfsv1.WriteHeader
	data    mem.BufferSlice // one reference, freed once sent
	version dfs.Version
	sentAt  time.Time // guarded by stream.mu; zero until sent
	size    int       // guarded by stream.mu: bytes of data, once sent
	gather  bool      // it may be held back for batching
	overlap bool      // it may be sent in pieces
}

// stream is a Write call to one chunkserver, shared by the Writers of a lane. When it fails, all
// attempts on it fail, and the next mutation opens a new stream.
type stream struct {
	x       *IO
	to      peer
	server  *server     // set before the call is opened
	granted atomic.Bool // the server has given the call a wide connection
	ctx     context.Context
	cancel  context.CancelCauseFunc
	wake    chan struct{} // holds a token while queue may have grown

	pieceSize atomic.Int64 // bytes; 0 unless the server has offered to take data in pieces

	sendMu sync.Mutex // held while taking from queue and sending: keeps the order; taken before mu

	mu        sync.Mutex
	queue     []*sending              // guarded by mu: to be sent
	sendNow   bool                    // guarded by mu: the queue is due to be sent (gather.go)
	drainedAt time.Time               // guarded by mu: when a send last emptied the queue
	out       map[uint64]*sending     // guarded by mu: sent or being sent, by tag
	tag       uint64                  // guarded by mu: the last tag assigned
	usedAt    time.Time               // guarded by mu: of the last mutation or acknowledgement
	ackAt     time.Time               // guarded by mu: of the last acknowledgement, or of the stream's start
	dead      bool                    // guarded by mu: accepts no more attempts
	batching  bool                    // guarded by mu: the server accepts frames with several mutations
	call      dfsv1.Chunk_WriteClient // guarded by mu: nil until the call is open
	bytes     int                     // guarded by mu: payload in out and in withdrawn
	withdrawn map[uint64]int          // guarded by mu: sizes of abandoned attempts that are in flight, by tag
}

// peer is a chunkserver at an address, and the kind of stream to it.
type peer struct {
	server dfs.ServerID
	addr   string
	wide   bool
	lane   rpc.Lane // 0 if wide, because a server grants only a few wide connections
}

// conn returns the connection for a stream.
func (to peer) conn(pool *rpc.Pool) (*grpc.ClientConn, error) {
	if to.wide {
		return pool.GetWide(to.addr, to.server)
	}
	return pool.GetLane(to.addr, to.server, to.lane)
}

// send queues an attempt on the stream to a server, without blocking. The caller must call pump on
// the result once it holds no lock. If the IO is closed, send queues nothing and returns nil.
func (x *IO) send(to peer, s *sending) *stream {
	x.mu.Lock()
	defer x.mu.Unlock()
	if x.closed {
		return nil
	}
	if st := x.streams[to]; st != nil && st.put(s) {
		return st
	}
	st := &stream{
		x: x, to: to, wake: make(chan struct{}, 1), out: map[uint64]*sending{}, withdrawn: map[uint64]int{},
		usedAt: time.Now(), ackAt: time.Now(),
	}
	st.ctx, st.cancel = context.WithCancelCause(x.ctx)
	x.streams[to] = st
	st.put(s)
	x.wg.Go(st.run)
	return st
}

// put queues an attempt. It returns false if the stream is dead.
func (st *stream) put(s *sending) bool {
	st.mu.Lock()
	defer st.mu.Unlock()
	if st.dead {
		return false
	}
	st.queue = append(st.queue, s)
	st.usedAt = time.Now()
	st.gatherLocked(s)
	return true
}

// directBytes bounds the outstanding bytes up to which a caller sends from its own goroutine.
// SendMsg buffers 64 KiB per stream, so it does not block then.
const directBytes = 48 << 10

// pump sends the queue. It sends a single small mutation directly if no other goroutine is sending,
// which saves a goroutine switch. Otherwise it wakes the stream's goroutine.
func (st *stream) pump() {
	if st.small() && st.sendMu.TryLock() {
		list, call := st.pop(directBytes)
		st.transmit(call, list)
		st.sendMu.Unlock()
	}
	if st.due() {
		st.wakeUp()
	}
}

// wakeUp makes the stream's goroutine check the queue.
func (st *stream) wakeUp() {
	async.Wake(st.wake)
}

// small reports whether a single attempt is queued and it may be sent directly.
func (st *stream) small() bool {
	st.mu.Lock()
	defer st.mu.Unlock()
	return st.call != nil && st.sendNow && len(st.queue) == 1 && st.bytes+st.queue[0].data.Len() <= directBytes
}

// due reports whether the queue must be sent now.
func (st *stream) due() bool {
	st.mu.Lock()
	defer st.mu.Unlock()
	return st.sendNow && len(st.queue) > 0
}

// transmit sends attempts, in one frame, or a single one in pieces. The caller holds sendMu. Any
// error ends the stream.
func (st *stream) transmit(call dfsv1.Chunk_WriteClient, list []*sending) {
	if len(list) == 0 {
		return
	}
	if size := st.pieceSizeFor(list[0]); size > 0 && len(list) == 1 {
		if sendInPieces(call, list[0], size) != nil {
			st.cancel(nil)
		}
		return
	}
	frame := rpc.Frame{Header: list[0].header, Data: list[0].data}
	if len(list) > 1 {
		h := &dfsv1.WriteHeader{Each: make([]*dfsv1.WriteHeader, len(list))}
		frame = rpc.Frame{Header: h, Data: make(mem.BufferSlice, 0, len(list))}
		for i, s := range list {
			h.Each[i] = s.header
			frame.Data = append(frame.Data, s.data...)
		}
	}
	err := call.SendMsg(&frame)
	frame.Free()
	if err != nil {
		st.cancel(nil)
	}
}

// pop dequeues the next batch of attempts and tags them. It returns none if none is due, or if the
// first would raise the outstanding bytes above limit. The caller holds sendMu.
func (st *stream) pop(limit int) ([]*sending, dfsv1.Chunk_WriteClient) {
	st.mu.Lock()
	defer st.mu.Unlock()
	if !st.sendNow || len(st.queue) == 0 || st.bytes+st.queue[0].data.Len() > limit {
		return nil, nil
	}
	n := st.batchLenLocked()
	list := slices.Clone(st.queue[:n])
	clear(st.queue[:n])
	st.queue = st.queue[n:]
	now := time.Now()
	if len(st.queue) == 0 {
		st.sendNow, st.drainedAt = false, now
	}
	for _, s := range list {
		st.tag++
		s.header.Tag = st.tag
		s.sentAt = now
		s.size = s.data.Len()
		st.out[st.tag] = s
		st.bytes += s.size
	}
	return list, st.call
}

// takeLocked removes and returns an outstanding attempt, or nil.
func (st *stream) takeLocked(tag uint64) *sending {
	s := st.out[tag]
	if s != nil {
		delete(st.out, tag)
		st.bytes -= s.size
	} else {
		st.bytes -= st.withdrawn[tag]
		delete(st.withdrawn, tag)
	}
	return s
}

// run serves the stream until it ends, and then fails all its attempts.
func (st *stream) run() {
	err := st.serve()
	if err == nil {
		err = dfserr.Errorf(dfserr.ErrUnavailable, "stream to %s ended", st.to.addr)
	}
	if cause := context.Cause(st.ctx); cause != nil && !errors.Is(cause, context.Canceled) {
		err = cause // the reason for which watch or abort canceled it
	}
	st.cancel(nil)
	st.x.mu.Lock()
	if st.x.streams[st.to] == st {
		delete(st.x.streams, st.to)
	}
	st.x.mu.Unlock()

	st.mu.Lock()
	st.dead = true
	unsent := st.queue
	lost := make([]*sending, 0, len(st.out)+len(unsent))
	for _, s := range st.out {
		lost = append(lost, s)
	}
	slices.SortFunc(lost, func(a, b *sending) int { return cmp.Compare(a.header.GetTag(), b.header.GetTag()) })
	lost = append(lost, unsent...)
	st.queue, st.out = nil, nil
	st.mu.Unlock()
	for _, s := range unsent {
		s.data.Free()
	}
	for _, s := range lost {
		s.p.w.broke(s, err)
	}
}

// serve opens the call and sends until something ends it.
func (st *stream) serve() error {
	st.server = st.x.recordAddr(Replica{Server: st.to.server, Addr: st.to.addr})
	cc, err := st.to.conn(st.x.pool)
	if err != nil {
		return err
	}
	var wg sync.WaitGroup
	defer wg.Wait()
	defer st.cancel(nil)
	wg.Go(st.watch)
	wg.Go(func() { st.x.followPrimary(st.ctx, st.to.server, st) })
	call, err := dfsv1.NewChunkClient(cc).Write(st.ctx)
	if err != nil {
		return err
	}
	openedAt := time.Now()
	received := make(chan error, 1)
	wg.Go(func() {
		err := st.receive(call, openedAt)
		st.cancel(nil) // unblocks a send
		received <- err
	})
	st.mu.Lock()
	st.call = call
	st.mu.Unlock()
	for {
		st.sendMu.Lock()
		list, _ := st.pop(math.MaxInt)
		st.transmit(call, list)
		st.sendMu.Unlock()
		if len(list) > 0 && st.ctx.Err() == nil {
			continue
		}
		select {
		case <-st.wake:
		case err := <-received: // the receive error is more informative than a failed send
			return err
		}
	}
}

// receive hands acknowledgements to their Writers.
func (st *stream) receive(call dfsv1.Chunk_WriteClient, openedAt time.Time) error {
	if rpc.AcceptsBatching(call) {
		// Such a server sends its header at once, and the request was ahead of all data.
		st.server.recordRoundTrip(st.x.roundTripOf(time.Since(openedAt)))
		st.granted.Store(rpc.GrantedWide(call))
		st.pieceSize.Store(rpc.PieceSize(call))
		st.mu.Lock()
		st.batching = true
		st.mu.Unlock()
	}
	var ack dfsv1.WriteAck
	for {
		if err := call.RecvMsg(&ack); err != nil {
			return err
		}
		st.mu.Lock()
		s := st.takeLocked(ack.GetTag())
		st.ackAt = time.Now()
		st.usedAt = st.ackAt
		st.mu.Unlock()
		st.x.detector.Heard(st.to.server)
		if s != nil {
			s.p.w.ackedAt.Store(time.Now().UnixNano())
			s.p.w.acked(s, &ack, st.server)
		}
	}
}

// watch ends the stream if it is idle, or if all acknowledgements have ceased. It also fails
// single attempts whose acknowledgement is overdue.
func (st *stream) watch() {
	limit := slowFactor * st.x.cfg.AckTimeout
	ticker := time.NewTicker(min(limit/4, time.Second))
	idle := streamIdle
	if st.to.wide {
		idle = wideStreamIdle
	}
	sent, sentAt := int64(0), time.Now()
	defer ticker.Stop()
	for {
		select {
		case <-ticker.C:
		case <-st.ctx.Done():
			return
		}
		late := dfserr.Errorf(dfserr.ErrUnavailable, "no acknowledgment from %s for %v", st.to.addr, limit)
		now := time.Now()
		if n := st.x.pool.Traffic(st.to.addr, st.to.server).Sent; n >= sent+rpc.Moved {
			sent, sentAt = n, now
		}
		moved := now.Sub(sentAt) < limit
		var overdue []*sending
		st.mu.Lock()
		busy := len(st.out)+len(st.queue) > 0
		silent := now.Sub(st.ackAt) >= limit
		for tag, s := range st.out {
			if !moved && now.Sub(s.sentAt) >= limit && now.Sub(time.Unix(0, s.p.w.ackedAt.Load())) >= limit {
				overdue = append(overdue, s)
				if !silent {
					st.takeLocked(tag)
				}
			}
		}
		if !busy && now.Sub(st.usedAt) >= idle {
			st.dead = true // under mu, so that put cannot race with it
		}
		dead := st.dead
		st.mu.Unlock()
		switch {
		case dead:
			st.cancel(nil)
			return
		case len(overdue) > 0 && silent:
			st.cancel(late)
			return
		}
		slices.SortFunc(overdue, func(a, b *sending) int { return cmp.Compare(a.header.GetTag(), b.header.GetTag()) })
		for _, s := range overdue {
			s.p.w.broke(s, late)
		}
	}
}
