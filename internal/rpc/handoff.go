package rpc

import (
	"io"
	"net"
	"slices"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials"
	"google.golang.org/grpc/credentials/insecure"
)

// handoffServer is a gRPC server with limits of its own, for connections that the main server has
// accepted and hands off after the handshake.
type handoffServer struct {
	server   *grpc.Server
	listener *handoffListener
}

// newHandoffServer returns a server with the main server's options, overridden by its own.
func newHandoffServer(main []grpc.ServerOption, own ...grpc.ServerOption) handoffServer {
	own = append(own, grpc.Creds(handoffCredentials{insecure.NewCredentials()}), grpc.NumStreamWorkers(0))
	return handoffServer{
		server:   grpc.NewServer(slices.Concat(main, own)...),
		listener: &handoffListener{conns: make(chan net.Conn), closed: make(chan struct{})},
	}
}

// serve starts the server. stop stops it and waits for it.
func (s handoffServer) serve(addr net.Addr) (stop func()) {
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

// handoffListener is the listener of a handoffServer. It yields connections that the main server
// has accepted.
type handoffListener struct {
	addr   net.Addr
	conns  chan net.Conn
	closed chan struct{}
}

// handOff passes a connection to the server, or closes it if the listener is closed. It returns the
// error with which the main server's handshake must end.
func (l *handoffListener) handOff(conn net.Conn, who credentials.AuthInfo) error {
	c := &handoffConn{conn, who, time.AfterFunc(HandshakeTime, func() { _ = conn.Close() })}
	select {
	case l.conns <- c:
		return credentials.ErrConnDispatched
	case <-l.closed:
		c.late.Stop()
		_ = conn.Close()
		return io.EOF
	}
}

func (l *handoffListener) Accept() (net.Conn, error) {
	select {
	case c := <-l.conns:
		return c, nil
	case <-l.closed:
		return nil, net.ErrClosed
	}
}

// Close is called once, by the server.
func (l *handoffListener) Close() error {
	close(l.closed)
	return nil
}

func (l *handoffListener) Addr() net.Addr { return l.addr }

// handoffConn is a connection that the main server has handed off. The main server clears the
// socket's deadline afterwards, so a timer enforces the deadline that the handoffServer sets for
// the HTTP/2 handshake.
type handoffConn struct {
	net.Conn
	who  credentials.AuthInfo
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
