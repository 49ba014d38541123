package rpc

import (
	"context"
	"errors"
	"io"
	"sync"
	"time"

	spb "google.golang.org/genproto/googleapis/rpc/status"
	"google.golang.org/grpc"
	"google.golang.org/grpc/mem"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/proto"

	"dfs/internal/dfs"
	"dfs/internal/dfserr"
)

// CallConn makes unary calls to one peer over a call stream, which the peer must serve
// (RegisterCalls). Deadlines, cancellation, errors and injected faults behave as for unary calls on
// a Pool connection, but call options have no effect. Streaming calls use the connection directly.
// CallConn is safe for concurrent use.
type CallConn struct {
	pool *Pool
	peer *peer
	cc   *grpc.ClientConn

	mu      sync.Mutex  // acquired before Pool.mu
	current *callStream // guarded by mu; nil: the next call opens one
}

var _ grpc.ClientConnInterface = (*CallConn)(nil)

// GetCalls is GetServer for a peer that serves a call stream.
func (p *Pool) GetCalls(addr string, id dfs.ServerID) (*CallConn, error) {
	return p.getCalls(peerKey{addr: addr, server: id})
}

// GetDedicated is like GetCalls, but uses a dedicated connection, so that small calls do not queue
// behind file data.
func (p *Pool) GetDedicated(addr string, id dfs.ServerID) (*CallConn, error) {
	return p.getCalls(peerKey{addr: addr, server: id, dedicated: true})
}

func (p *Pool) getCalls(key peerKey) (*CallConn, error) {
	p.mu.Lock()
	defer p.mu.Unlock()
	pe, err := p.getLocked(key)
	if err != nil {
		return nil, err
	}
	if pe.calls == nil {
		pe.calls = &CallConn{pool: p, peer: pe, cc: pe.cc}
	}
	return pe.calls, nil
}

// NewStream begins a stream on the connection.
func (c *CallConn) NewStream(ctx context.Context, desc *grpc.StreamDesc, method string, opts ...grpc.CallOption) (grpc.ClientStream, error) {
	return c.cc.NewStream(ctx, desc, method, opts...)
}

// Invoke makes a unary call. The reply may be a *Frame.
func (c *CallConn) Invoke(ctx context.Context, method string, args, reply any, _ ...grpc.CallOption) error {
	return c.pool.edge(ctx, c.peer, method, reply, func(ctx context.Context) error { return c.call(ctx, method, args, reply) })
}

// call makes a unary call; its errors are statuses or errors of the table.
func (c *CallConn) call(ctx context.Context, method string, args, reply any) error {
	if err := ctx.Err(); err != nil {
		return status.FromContextError(err).Err()
	}
	out, ok := args.(proto.Message)
	if !ok {
		return dfserr.Errorf(dfserr.ErrInvalid, "%s: request of type %T", method, args)
	}
	message, err := proto.Marshal(out)
	if err != nil {
		return dfserr.Errorf(dfserr.ErrInvalid, "%s: %v", method, err)
	}
	if len(message) > maxRecord {
		return dfserr.Errorf(dfserr.ErrTooBig, "%s: request of %d bytes, the limit is %d", method, len(message), maxRecord)
	}
	timeout := uint64(0)
	if deadline, ok := ctx.Deadline(); ok {
		timeout = uint64(max(1, time.Until(deadline).Microseconds()))
	}
	s, id, waiting, err := c.begin()
	if err != nil {
		return err
	}
	s.out.add(ctx, requestOverhead+len(method)+len(message), func(b []byte) []byte {
		return appendRequest(b, id, timeout, method, message)
	}) // if add fails, the stream or the context has ended, which the select sees
	select {
	case a := <-waiting:
		if a.err != nil {
			return a.err
		}
		if err := decodeReply(a.message, reply); err != nil {
			return dfserr.Errorf(dfserr.ErrInvalid, "%s: reply: %v", method, err)
		}
		return nil
	case <-ctx.Done():
		if s.forget(id) {
			// If the outbox is full the cancel is dropped, and the handler runs until its own
			// timeout.
			s.out.add(ctx, requestOverhead, func(b []byte) []byte { return appendCancel(b, id) })
		}
		return status.FromContextError(ctx.Err()).Err()
	}
}

// decodeReply decodes a message, which a Frame then refers to.
func decodeReply(message []byte, reply any) error {
	if m, ok := reply.(proto.Message); ok {
		return proto.Unmarshal(message, m)
	}
	return Codec().Unmarshal(mem.BufferSlice{mem.SliceBuffer(message)}, reply)
}

// requestOverhead is an upper bound on a record's size, excluding its method and message.
const requestOverhead = 32

// begin registers a call on the current stream, or a new one.
func (c *CallConn) begin() (s *callStream, id uint64, waiting <-chan answer, err error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if s := c.current; s != nil {
		if id, waiting, ok := s.register(); ok {
			return s, id, waiting, nil
		}
	}
	c.pool.mu.Lock()
	defer c.pool.mu.Unlock()
	if c.pool.closed {
		return nil, 0, nil, dfserr.Errorf(dfserr.ErrClosed, "call to %s: connections", c.peer.addr)
	}
	s = &callStream{out: newOutbox(c.pool.opts.Buffers), calls: make(map[uint64]chan<- answer)}
	c.current = s
	id, waiting, _ = s.register() // register before the stream starts, so that this cannot fail
	c.pool.streams.Go(func() { s.run(c.cc) })
	return s, id, waiting, nil
}

// callStream is one call stream, from before it is open until it breaks.
type callStream struct {
	out *outbox

	mu    sync.Mutex
	calls map[uint64]chan<- answer // guarded by mu; buffered; nil once the stream is broken
	last  uint64                   // guarded by mu; highest number given to a call
}

// answer is the result of a call.
type answer struct {
	message []byte
	err     error
}

// register allocates a call id and a channel for the answer. ok is false if the stream is broken.
func (s *callStream) register() (id uint64, waiting <-chan answer, ok bool) {
	ch := make(chan answer, 1)
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.calls == nil {
		return 0, nil, false
	}
	s.last++
	s.calls[s.last] = ch
	return s.last, ch, true
}

// forget gives up a call and reports whether it was still unanswered.
func (s *callStream) forget(id uint64) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	_, ok := s.calls[id]
	delete(s.calls, id)
	return ok
}

// run opens the stream, sends and receives until it breaks, and then fails the outstanding calls
// with its error.
func (s *callStream) run(cc *grpc.ClientConn) {
	ctx, cancel := context.WithCancel(context.Background())
	var others sync.WaitGroup
	stream, err := cc.NewStream(ctx, &grpc.StreamDesc{StreamName: callsStream, ServerStreams: true, ClientStreams: true}, callsMethod)
	if err == nil {
		others.Go(func() { s.out.send(ctx, stream) })
		others.Go(func() { s.closeWhenIdle(ctx, cancel) })
		err = s.receive(stream)
	}
	cancel()
	if errors.Is(err, io.EOF) {
		err = dfserr.Errorf(dfserr.ErrUnavailable, "the peer ended the call stream")
	}
	s.mu.Lock()
	left := s.calls
	s.calls = nil
	s.mu.Unlock()
	s.out.close()
	for _, ch := range left {
		ch <- answer{err: err}
	}
	others.Wait()
}

// callsIdle is the minimum time without calls after which a call stream is closed.
const callsIdle = time.Minute

// closeWhenIdle ends the stream once it is idle. An open stream would keep the connection from ever
// closing.
func (s *callStream) closeWhenIdle(ctx context.Context, end context.CancelFunc) {
	tick := time.NewTicker(callsIdle)
	defer tick.Stop()
	for last := uint64(0); ; {
		select {
		case <-tick.C:
		case <-ctx.Done():
			return
		}
		s.mu.Lock()
		idle := len(s.calls) == 0 && s.last == last
		last = s.last
		if idle {
			s.calls = nil // the next call opens another
		}
		s.mu.Unlock()
		if idle {
			end()
			return
		}
	}
}

// receive delivers answers until the stream breaks.
func (s *callStream) receive(stream grpc.ClientStream) error {
	var f Frame
	for {
		if err := stream.RecvMsg(&f); err != nil {
			return err
		}
		err := records(f.Bytes(), s.deliver)
		f.Free()
		if err != nil {
			return err
		}
	}
}

// deliver passes a record to the call that waits for it. It drops the record if the caller has
// given up.
func (s *callStream) deliver(r record) error {
	var a answer
	switch r.kind {
	case recordReply:
		a.message = append([]byte(nil), r.message...)
	case recordFailure:
		st := &spb.Status{}
		if err := proto.Unmarshal(r.message, st); err != nil {
			return err
		}
		if a.err = status.FromProto(st).Err(); a.err == nil {
			return errRecord
		}
	default:
		return errRecord
	}
	s.mu.Lock()
	ch := s.calls[r.call]
	delete(s.calls, r.call)
	s.mu.Unlock()
	if ch != nil {
		ch <- a
	}
	return nil
}
