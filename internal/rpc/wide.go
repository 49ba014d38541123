package rpc

import (
	"bytes"
	"context"
	"encoding/binary"
	"io"
	"net"
	"slices"
	"sync"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials"
	"google.golang.org/grpc/metadata"

	"dfs/internal/dfs"
)

// A server with a small StreamWindow needs little memory per client, but a call then carries only
// about one message per round trip. gRPC has one window size per server, so a second gRPC server on
// the same port serves a few wide connections, which have a large window and one call at a time.
//
// A client asks for a wide connection by announcing wideWindow as its own window. A server that
// has none left, or that predates them, serves the connection like any other.

const (
	// wideWindow is the HTTP/2 window of a call on a wide connection, in bytes.
	wideWindow = 32 * dfs.MiB
	// WideConns is how many wide connections a server has at most.
	WideConns = 4
	// wideIdle is how long a client keeps a wide connection without a call.
	wideIdle = time.Second
	// wideKey is set in the header metadata of a call on a wide connection.
	wideKey = "dfs-wide"
)

// GetWide is like GetServer, but asks the server for a wide connection. Only the server's
// WideMethod may be called on it, one call at a time.
func (p *Pool) GetWide(addr string, id dfs.ServerID) (*grpc.ClientConn, error) {
	return p.get(peerKey{addr: addr, server: id, wide: true})
}

// GrantedWide reports whether the server serves a call on a wide connection. It waits for the
// stream's header.
func GrantedWide(stream grpc.ClientStream) bool {
	header, err := stream.Header()
	return err == nil && len(header.Get(wideKey)) > 0
}

// IsWide reports whether a handler's stream is on a wide connection.
func IsWide(stream grpc.ServerStream) bool { return stream.Context().Value(wideStream{}) != nil }

// wideStream is a call on a wide connection. Its zero value is the context key that says so.
type wideStream struct {
	grpc.ServerStream
	ctx context.Context
}

func (s wideStream) Context() context.Context { return s.ctx }

// markWide is the interceptor that tells the handler and the client that a call is wide.
func markWide(srv any, stream grpc.ServerStream, _ *grpc.StreamServerInfo, handle grpc.StreamHandler) error {
	if err := stream.SetHeader(metadata.Pairs(wideKey, "1")); err != nil {
		return err
	}
	return handle(srv, wideStream{stream, context.WithValue(stream.Context(), wideStream{}, true)})
}

// wideServer serves wide connections.
type wideServer struct {
	handoffServer
	method string
	slots  chan struct{} // holds a token for each connection
}

// newWideServer returns a server for one streaming method, with the given options except for the
// windows.
func newWideServer(method string, options []grpc.ServerOption) *wideServer {
	return &wideServer{method: method, slots: make(chan struct{}, WideConns), handoffServer: newHandoffServer(options,
		grpc.MaxConcurrentStreams(1),
		grpc.StaticStreamWindowSize(wideWindow),
		grpc.StaticConnWindowSize(2*wideWindow),
		grpc.ChainStreamInterceptor(markWide),
	)}
}

// register registers the wide method, if the service has it.
func (s *wideServer) register(desc *grpc.ServiceDesc, impl any) {
	wide := *desc
	wide.Methods = nil
	wide.Streams = slices.DeleteFunc(slices.Clone(desc.Streams), func(m grpc.StreamDesc) bool {
		return "/"+desc.ServiceName+"/"+m.StreamName != s.method
	})
	s.server.RegisterService(&wide, impl)
}

// wideCredentials hand connections to a wideServer. They do so after the handshake of the embedded
// credentials, so that unauthenticated peers never get a wide connection.
type wideCredentials struct {
	credentials.TransportCredentials
	to *wideServer
}

// ServerHandshake implements credentials.TransportCredentials.
func (c wideCredentials) ServerHandshake(raw net.Conn) (net.Conn, credentials.AuthInfo, error) {
	inner, who, err := c.TransportCredentials.ServerHandshake(raw)
	if err != nil {
		return nil, nil, err
	}
	var begin bytes.Buffer
	window, err := announcedWindow(io.TeeReader(inner, &begin))
	if err != nil {
		_ = inner.Close()
		return nil, nil, err
	}
	conn := &replayConn{Conn: inner, begin: begin.Bytes(), closed: func() {}}
	if window != wideWindow {
		return conn, who, nil
	}
	select {
	case c.to.slots <- struct{}{}:
		conn.closed = sync.OnceFunc(func() { <-c.to.slots })
		return nil, nil, c.to.listener.handOff(conn, who)
	default:
		return conn, who, nil
	}
}

// Clone implements credentials.TransportCredentials.
func (c wideCredentials) Clone() credentials.TransportCredentials { return c }

// announcedWindow reads the start of a client's HTTP/2 connection (RFC 9113, sections 3.4 and 6.5),
// and returns its SETTINGS_INITIAL_WINDOW_SIZE. It returns 0 for anything unexpected, which is left
// for gRPC to judge.
func announcedWindow(r io.Reader) (uint32, error) {
	const (
		preface           = "PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n"
		frameHeaderLen    = 9
		settingsFrame     = 4
		settingLen        = 6
		maxSettings       = 16
		initialWindowSize = 4
	)
	b := make([]byte, maxSettings*settingLen)
	if _, err := io.ReadFull(r, b[:len(preface)]); err != nil || string(b[:len(preface)]) != preface {
		return 0, err
	}
	if _, err := io.ReadFull(r, b[:frameHeaderLen]); err != nil {
		return 0, err
	}
	n := int(binary.BigEndian.Uint32(b) >> 8)
	if b[3] != settingsFrame || n > len(b) {
		return 0, nil
	}
	if _, err := io.ReadFull(r, b[:n]); err != nil {
		return 0, err
	}
	for b = b[:n]; len(b) >= settingLen; b = b[settingLen:] {
		if binary.BigEndian.Uint16(b) == initialWindowSize {
			return binary.BigEndian.Uint32(b[2:]), nil
		}
	}
	return 0, nil
}

// replayConn is a connection whose first bytes have been read. Read returns them again.
type replayConn struct {
	net.Conn
	begin  []byte // used only by the reader
	closed func() // called by Close
}

func (c *replayConn) Read(p []byte) (int, error) {
	if len(c.begin) == 0 {
		return c.Conn.Read(p)
	}
	n := copy(p, c.begin)
	c.begin = c.begin[n:]
	return n, nil
}

func (c *replayConn) Close() error {
	c.closed()
	return c.Conn.Close()
}
