// Package rpc is the transport between processes. It dials and serves gRPC with one set of limits,
// deadlines and error rules, carries file data without copying it (Frame), and detects stopped
// chunkservers (FailureDetector). It knows no dfs service and has no global state.
//
// # Errors
//
// A handler returns errors that wrap a sentinel of dfserr; NewServer's interceptors put the
// sentinel's reason into the status, and a Pool's interceptors take it out again, for unary calls
// and for streams, so errors.Is works across a connection. A peer that cannot be reached gives
// ErrUnavailable with the address in the text, or ErrRefused when the machine answered and nothing
// listened (IsRefused).
//
// # Frames and buffers
//
// Messages shaped {Header header = 1; bytes data = 2;} are sent and received as *Frame through the
// generated streams' SendMsg and RecvMsg. On the wire a Frame is exactly that protobuf message. The
// payload stays in reference-counted buffers (google.golang.org/grpc/mem) on both sides:
//
//   - The sender gives buffers; SendMsg takes its own references and returns before the bytes are
//     on the wire. A payload buffer may be written to again only after its release callback ran
//     (see Lend), or when it came from a Buffers pool, which takes it back by itself. After SendMsg
//     the sender drops its own reference with Frame.Free.
//   - The receiver owns one reference to everything in Frame.Data after RecvMsg and ends it with
//     Frame.Free.
//
// # Networks
//
// Network abstracts sockets. TCP is the real network, and package memnet provides an
// in-memory network with fault injection that works under testing/synctest. TCP is for unencrypted
// servers, so it listens only on loopback. ServerTCP lets TLS servers listen anywhere.
//
// # Call streams
//
// CallConn sends unary calls as records on one shared stream, which takes half the CPU time of one
// stream per call. RegisterCalls serves such streams (docs/design/architecture.md). callwire.go
// describes the records.
//
// # Goroutines and locks
//
// Besides gRPC's own goroutines, each call stream has three at the client, which Pool.Close waits
// for, and several at the server, which Server.Stop waits for.
//
// Lock order: CallConn.mu, then Pool.mu.
package rpc

import (
	"context"
	"net"
	"time"

	"dfs/internal/dfs"
	"dfs/internal/dfserr"
)

// Limits that hold on every connection, both sides.
const (
	// MaxMessage bounds one message, in bytes: a frame's payload, its header, and metadata replies.
	MaxMessage = 4 * dfs.MiB
	// MaxHeaderList bounds the HTTP/2 headers of one call, in bytes.
	MaxHeaderList = 16 * dfs.KiB
	// DefaultMaxStreams is how many calls one connection may have in progress at a server.
	DefaultMaxStreams = 4096
	// StreamWindow and ConnWindow are the static HTTP/2 flow-control windows, in bytes: what a
	// receiver may be made to buffer per call and per connection.
	StreamWindow = 8 * dfs.MiB
	ConnWindow   = 16 * dfs.MiB
	// ioBufferSize is the size of a connection's read and write buffers, in bytes. Every byte is
	// copied through both, so they should fit in the CPU cache.
	ioBufferSize = 64 * dfs.KiB
	// tlsWriteBuffer replaces it for the writes of authenticated peers. With the overhead of TLS,
	// it just fits two of the kernel's largest packets. A connection holds it only while it sends.
	tlsWriteBuffer = 130_500
	// noReadBuffer turns gRPC's read buffer off. Package tls already holds a decrypted record, so a
	// second buffer above it would only add a copy.
	noReadBuffer = 0

	// DataPingTimeout is the keepalive timeout on connections that carry data. On a slow link the
	// answer queues behind all data in flight.
	DataPingTimeout = 30 * time.Second
	// DefaultCallTimeout bounds a unary call whose context has no deadline.
	DefaultCallTimeout = 30 * time.Second
	// HandshakeTime is how long a server waits for a new connection to complete its handshake.
	HandshakeTime = 10 * time.Second

	reconnectBase    = 50 * time.Millisecond
	reconnectMax     = time.Second
	dialTimeout      = 3 * time.Second
	keepaliveTime    = 10 * time.Second
	keepaliveTimeout = 5 * time.Second
	unackedTimeout   = 5 * time.Second // TCP_USER_TIMEOUT of dialled connections; see setUserTimeout
	keepaliveFloor   = 5 * time.Second // the server disconnects a client that pings more often
	idleTimeout      = 5 * time.Minute
)

// Network listens and dials. Addresses are "host:port". Both calls return errors that wrap a
// sentinel; implementations are safe for concurrent use.
type Network interface {
	// Listen accepts connections on addr. Port 0 picks a free port, which the listener's Addr
	// returns.
	Listen(ctx context.Context, addr string) (net.Listener, error)
	// Dial connects to addr until ctx ends. Nothing listening there gives an error for which
	// IsRefused is true.
	Dial(ctx context.Context, addr string) (net.Conn, error)
}

// IsRefused reports whether err says that the peer's machine answered and nothing listened on the
// address: the process is gone, as opposed to slow, paused or cut off.
func IsRefused(err error) bool { return dfserr.IsRefused(err) }

// IsLoopback reports whether addr ("host:port") is a loopback address or localhost.
func IsLoopback(addr string) bool {
	host, _, err := net.SplitHostPort(addr)
	return err == nil && (host == "localhost" || net.ParseIP(host).IsLoopback())
}

// CheckListenAddr returns nil when addr ("host:port") may be listened on: only loopback addresses
// and "localhost", because connections are not encrypted, and only the kernel can name their users.
// The error wraps ErrInvalid and names addr.
func CheckListenAddr(addr string) error {
	if err := CheckListenAddrForTLS(addr); err != nil {
		return err
	}
	if IsLoopback(addr) {
		return nil
	}
	return dfserr.Errorf(dfserr.ErrInvalid,
		"listen address %q is not a loopback address, and connections are not encrypted: "+
			"use 127.0.0.1, [::1] or localhost, or create a cluster with TLS by running 'dfs init'",
		addr)
}

// CheckListenAddrForTLS is CheckListenAddr for servers that encrypt: any address will do.
func CheckListenAddrForTLS(addr string) error {
	_, port, err := net.SplitHostPort(addr)
	if err != nil {
		return dfserr.Errorf(dfserr.ErrInvalid, "listen address %q: expected HOST:PORT", addr)
	}
	if port == "" {
		return dfserr.Errorf(dfserr.ErrInvalid, "listen address %q has no port", addr)
	}
	return nil
}
