package rpc

import (
	"context"
	"net"

	"google.golang.org/grpc"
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
}

// CallerAddr returns the IP address from which the call comes that a handler's context belongs to,
// be it a loopback address; on a network in memory the host's name. "" when it is not known.
func CallerAddr(ctx context.Context) string {
	p, ok := grpcpeer.FromContext(ctx)
	if !ok {
		return ""
	}
	if a, ok := p.Addr.(*net.TCPAddr); ok {
		return a.IP.String()
	}
	host, _, _ := net.SplitHostPort(p.Addr.String())
	return host
}

// tell tells whoever wants to know that a call was answered.
func (e serverEdge) tell(ctx context.Context, a Answered) {
	if e.answered != nil {
		e.answered(ctx, a)
	}
}

// onlyRequest keeps the message of a call whose answer is a stream.
type onlyRequest struct {
	grpc.ServerStream
	message any
}

func (s *onlyRequest) RecvMsg(m any) error {
	err := s.ServerStream.RecvMsg(m)
	if err == nil {
		s.message = m
	}
	return err
}
