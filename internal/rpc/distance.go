package rpc

import (
	"net"
	"syscall"
	"time"

	"dfs/internal/platform"
)

// LongRoundTrip is the round-trip time from which a server counts as distant. Below it, the server
// counts as near.
const LongRoundTrip = 2 * time.Millisecond

// AllNear reports whether every server that the pool has dialled is known to be near. The kernel
// times the TCP handshake, so neither queued calls nor a busy process distort the answer.
func (p *Pool) AllNear() bool { return !p.anyDistant.Load() }

// isNear reports whether conn is a TCP connection with a short round trip.
func isNear(conn net.Conn) (near bool) {
	if s, ok := conn.(*socket); ok {
		conn = s.Conn
	}
	tcp, ok := conn.(syscall.Conn)
	if !ok {
		return false
	}
	raw, err := tcp.SyscallConn()
	if err != nil {
		return false
	}
	_ = raw.Control(func(fd uintptr) { // after a failure the distance is unknown
		roundTrip, err := platform.RoundTrip(fd)
		near = err == nil && roundTrip < LongRoundTrip
	})
	return near
}
