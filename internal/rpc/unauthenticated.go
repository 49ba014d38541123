package rpc

import (
	"slices"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/keepalive"
	grpcpeer "google.golang.org/grpc/peer"

	"dfs/internal/dfs"
	"dfs/internal/dfserr"
)

// Limits for unauthenticated peers, which have shown no valid certificate on connecting
// (Guard.Knows). gRPC's limits apply to a whole server, so these peers get a separate server on the
// same port. It has tight limits and only the methods that are open to them. It refuses other calls
// before reading their messages.
const (
	unauthMessage = 64 * dfs.KiB
	unauthStreams = 4
	unauthWindow  = 64 * dfs.KiB // HTTP/2's default window
	unauthBuffer  = 4 * dfs.KiB
	unauthIdle    = time.Minute // without a call
)

// unauthServer serves unauthenticated peers.
type unauthServer struct {
	handoffServer
	guard Guard
}

// newUnauthServer returns a server with the given options, overridden by the limits above.
func newUnauthServer(guard Guard, options []grpc.ServerOption) *unauthServer {
	s := &unauthServer{guard: guard}
	s.handoffServer = newHandoffServer(options,
		grpc.MaxRecvMsgSize(unauthMessage),
		grpc.MaxConcurrentStreams(unauthStreams),
		grpc.StaticStreamWindowSize(unauthWindow),
		grpc.StaticConnWindowSize(unauthWindow),
		grpc.ReadBufferSize(unauthBuffer),
		grpc.WriteBufferSize(unauthBuffer),
		grpc.KeepaliveParams(keepalive.ServerParameters{MaxConnectionIdle: unauthIdle, Time: keepaliveTime, Timeout: keepaliveTimeout}),
		grpc.UnknownServiceHandler(s.unknownMethod),
	)
	return s
}

// register registers the methods of a service that unauthenticated peers may call.
func (s *unauthServer) register(desc *grpc.ServiceDesc, impl any) {
	open := *desc
	open.Methods = slices.DeleteFunc(slices.Clone(desc.Methods), func(m grpc.MethodDesc) bool {
		return !s.guard.Open("/" + desc.ServiceName + "/" + m.MethodName)
	})
	open.Streams = slices.DeleteFunc(slices.Clone(desc.Streams), func(m grpc.StreamDesc) bool {
		return !s.guard.Open("/" + desc.ServiceName + "/" + m.StreamName)
	})
	s.server.RegisterService(&open, impl)
}

// unknownMethod handles calls of unregistered methods. The interceptor refuses those to
// unauthenticated peers, so a caller that gets here has a certificate that is valid by now: one of
// the two clocks was wrong when it connected. It must reconnect to reach the main server.
func (s *unauthServer) unknownMethod(_ any, stream grpc.ServerStream) error {
	if p, ok := grpcpeer.FromContext(stream.Context()); ok {
		if g := p.AuthInfo.(connInfo); s.guard.Knows(g.who) {
			g.end()
			return dfserr.Errorf(dfserr.ErrUnavailable, "the certificate became valid after this connection was opened: reconnect")
		}
	}
	return dfserr.Errorf(dfserr.ErrUnsupported, "unknown method")
}
