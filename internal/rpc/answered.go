package rpc

import (
	"context"
	"net"
	"net/netip"
	"time"

	grpcpeer "google.golang.org/grpc/peer"
)

// Answered describes a call that a server has answered or refused. The receiver may keep its
// messages but must not modify them.
type Answered struct {
	Method string // "/package.Service/Method"
	// Request is the call's request. It is nil for a refused stream and for a client-streaming
	// call.
	Request any
	// Reply is the call's reply. It is nil, or a nil pointer, for a failed call and for a stream.
	Reply any
	// Err is the handler's error, or the reason for the refusal.
	Err error
	// Took is the call's latency, counted from when it got its admission slot.
	Took time.Duration
}

// CallerAddr returns the source IP address, even a loopback one, of the call that a handler's
// context belongs to. On an in-memory network it returns the host's name. It returns "" if the
// source is unknown.
func CallerAddr(ctx context.Context) string {
	ip, host := CallerIP(ctx)
	if ip.IsValid() {
		return ip.String()
	}
	return host
}

// CallerIP is like CallerAddr, but does not format the IP address. It returns either ip or host.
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

// reportAnswered calls the ServerOptions.Answered hook, if there is one.
func (e serverEdge) reportAnswered(ctx context.Context, a Answered, began time.Time) {
	if e.answered != nil {
		a.Took = time.Since(began)
		e.answered(ctx, a)
	}
}

// requestRecorder keeps the request of a server-streaming call.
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
