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

// Strangers are those who have not shown, when they connected, that they belong here (Guard.Knows).
// gRPC's limits hold for a whole server, so strangers have a server of their own, behind the same
// port: it takes little, and has only the methods that are open to them. What else they call is
// refused before any of its message is taken in.
const (
	unauthMessage = 64 * dfs.KiB
	unauthStreams = 4
	unauthWindow  = 64 * dfs.KiB // what HTTP/2 has without asking
	unauthBuffer  = 4 * dfs.KiB
	unauthIdle    = time.Minute // without a call
)

// unauthServer is the server for them.
type unauthServer struct {
	server   *grpc.Server
	guard    Guard
	listener *handoffListener
}

// newUnauthServer returns a server that has the given options, but for what strangers get less of.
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

// register registers those methods of a service that strangers may call.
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

// unknownMethod handles calls of methods that are not there, which the interceptor refuses to strangers.
// Whoever comes here is known by now: one of two clocks was wrong when it connected. It is to
// connect anew, and gets all of the other server.
func (s *unauthServer) unknownMethod(_ any, stream grpc.ServerStream) error {
	if p, ok := grpcpeer.FromContext(stream.Context()); ok {
		if g := p.AuthInfo.(connInfo); s.guard.Knows(g.who) {
			g.end()
			return dfserr.Errorf(dfserr.ErrUnavailable, "the certificate counts since this connection was made: connect again")
		}
	}
	return dfserr.Errorf(dfserr.ErrUnsupported, "there is no such method")
}

// serve begins to answer; stop waits until that is over.
func (s *unauthServer) serve(addr net.Addr) (stop func()) {
	s.listener.addr = addr
	done := make(chan struct{})
	go func() {
		defer close(done)
		_ = s.server.Serve(s.listener) // it ends because it is stopped
	}()
	return func() {
		s.server.Stop()
		<-done
	}
}

// handoffListener is the listener of the strangers' server: another one has accepted the connections.
type handoffListener struct {
	addr   net.Addr
	conns  chan net.Conn
	closed chan struct{}
}

// handOff hands over a connection; false: nobody takes it any more.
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

// handoffConn is a connection that has come through the door. The server that has accepted it takes back
// its deadline after that, so a timer keeps the one that the strangers' server sets until HTTP/2
// has begun.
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

// handoffCredentials are the credentials of connections whose handshake is over.
type handoffCredentials struct {
	credentials.TransportCredentials
}

func (handoffCredentials) ServerHandshake(conn net.Conn) (net.Conn, credentials.AuthInfo, error) {
	return conn, conn.(*handoffConn).who, nil
}

// Clone is for gRPC.
func (h handoffCredentials) Clone() credentials.TransportCredentials { return h }
