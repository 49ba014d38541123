package rpc

import (
	"net"
	"slices"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials"
	"google.golang.org/grpc/credentials/insecure"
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
	server   *grpc.Server
	guard    Guard
	listener *handoffListener
}

// newUnauthServer returns a server with the given options, overridden by the limits above.
func newUnauthServer(guard Guard, options []grpc.ServerOption) *unauthServer {
	s := &unauthServer{guard: guard, listener: &handoffListener{conns: make(chan net.Conn), closed: make(chan struct{})}}
	s.server = grpc.NewServer(append(slices.Clone(options),
		grpc.Creds(handoffCredentials{insecure.NewCredentials()}),
		grpc.MaxRecvMsgSize(unauthMessage),
		grpc.MaxConcurrentStreams(unauthStreams),
		grpc.StaticStreamWindowSize(unauthWindow),
		grpc.StaticConnWindowSize(unauthWindow),
		grpc.ReadBufferSize(unauthBuffer),
		grpc.WriteBufferSize(unauthBuffer),
		grpc.KeepaliveParams(keepalive.ServerParameters{MaxConnectionIdle: unauthIdle, Time: keepaliveTime, Timeout: keepaliveTimeout}),
		grpc.NumStreamWorkers(0),
		grpc.UnknownServiceHandler(s.unknownMethod),
	)...)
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

// serve starts the server. stop stops it and waits for it.
func (s *unauthServer) serve(addr net.Addr) (stop func()) {
	s.listener.addr = addr
	done := make(chan struct{})
	go func() {
		defer close(done)
		_ = s.server.Serve(s.listener) // returns when the server is stopped
	}()
	return func() {
		s.server.Stop()
		<-done
	}
}

// handoffListener is the listener of the unauthServer. It yields connections that the main server
// has accepted.
type handoffListener struct {
	addr   net.Addr
	conns  chan net.Conn
	closed chan struct{}
}

// handOff passes a connection to the server. It returns false if the listener is closed.
func (d *handoffListener) handOff(conn net.Conn, who connInfo) bool {
	c := &handoffConn{conn, who, time.AfterFunc(HandshakeTime, func() { _ = conn.Close() })}
	select {
	case d.conns <- c:
		return true
	case <-d.closed:
		c.late.Stop()
		return false
	}
}

func (d *handoffListener) Accept() (net.Conn, error) {
	select {
	case c := <-d.conns:
		return c, nil
	case <-d.closed:
		return nil, net.ErrClosed
	}
}

// Close is called once, by the server.
func (d *handoffListener) Close() error {
	close(d.closed)
	return nil
}

func (d *handoffListener) Addr() net.Addr { return d.addr }

// handoffConn is a connection that the main server has handed off. The main server clears the
// socket's deadline afterwards, so a timer enforces the deadline that the unauthServer sets for the
// HTTP/2 handshake.
type handoffConn struct {
	net.Conn
	who  connInfo
	late *time.Timer
}

func (c *handoffConn) SetDeadline(at time.Time) error {
	if at.IsZero() {
		c.late.Stop()
	} else {
		c.late.Reset(time.Until(at))
	}
	return nil
}

// handoffCredentials are the credentials for connections that have completed their handshake.
type handoffCredentials struct {
	credentials.TransportCredentials
}

func (handoffCredentials) ServerHandshake(conn net.Conn) (net.Conn, credentials.AuthInfo, error) {
	return conn, conn.(*handoffConn).who, nil
}

// Clone implements credentials.TransportCredentials.
func (h handoffCredentials) Clone() credentials.TransportCredentials { return h }
