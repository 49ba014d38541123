package rpc

import (
	"context"
	"net"
	"net/netip"
	"time"

	grpcpeer "google.golang.org/grpc/peer"
)

// Answered is a call that a server has answered, or turned away. Its messages may be kept, and are
// not to be changed.
type Answered struct {
	Method string // "/package.Service/Method"
	// Request is the message of the call; nil of a stream that was turned away, and of one on which
	// the client sends many.
	Request any
	// Reply is the answer; nil, or a nil pointer, when the call has failed, and of streams.
	Reply any
	// Err is what the handler has returned, or why the call was turned away.
	Err error
	// Took is the time from when the call had its turn.
	Took time.Duration
}

// CallerAddr returns the IP address from which the call comes that a handler's context belongs to,
// be it a loopback address; on a network in memory the host's name. "" when it is not known.
func CallerAddr(ctx context.Context) string {
	ip, host := CallerIP(ctx)
	if ip.IsValid() {
		return ip.String()
	}
	return host
}

// CallerIP is CallerAddr without making text of an IP address: it returns either that or the host.
func CallerIP(ctx context.Context) (ip netip.Addr, host string) {
	p, ok := grpcpeer.FromContext(ctx)
	if !ok {
		return ip, ""
	}
	if a, ok := p.Addr.(*net.TCPAddr); ok {
		ip, _ = netip.AddrFromSlice(a.IP)
		return ip.Unmap(), ""
	}
	host, _, _ = net.SplitHostPort(p.Addr.String())
	return ip, host
}

// reportAnswered tells whoever wants to know that a call was answered.
func (e serverEdge) reportAnswered(ctx context.Context, a Answered, began time.Time) {
	if e.answered != nil {
		a.Took = time.Since(began)
		e.answered(ctx, a)
	}
}

// requestRecorder keeps the message of a call whose answer is a stream.
type requestRecorder struct {
	serverStream
	message any
}

func (s *requestRecorder) RecvMsg(m any) error {
	err := s.serverStream.RecvMsg(m)
	if err == nil {
		s.message = m
	}
	return err
}
