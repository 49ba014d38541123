package gateway

import (
	"net"
	"sync/atomic"

	"golang.org/x/sys/unix"
)

const (
	// maxUnsentBytes bounds what a socket queues beyond the bytes in flight, so it does not limit
	// the rate on a long link.
	maxUnsentBytes = 128 << 10
	// boundedBytes is how much a connection sends with that bound, which costs system calls. By
	// then a download has its full read-ahead.
	boundedBytes = 4 << 20
)

// shortQueues is a listener whose new connections block a writer soon after their client stops
// reading. The kernel would otherwise accept several MiB, and a download would read ahead as if the
// client had taken them.
type shortQueues struct{ net.Listener }

// Accept implements net.Listener.
func (l shortQueues) Accept() (net.Conn, error) {
	conn, err := l.Listener.Accept()
	tcp, ok := conn.(*net.TCPConn)
	if !ok {
		return conn, err
	}
	c := &shortQueue{TCPConn: tcp}
	c.limitUnsent(maxUnsentBytes)
	return c, nil
}

type shortQueue struct {
	*net.TCPConn
	sent atomic.Int64 // bytes
}

// Write implements net.Conn.
func (c *shortQueue) Write(p []byte) (int, error) {
	n, err := c.TCPConn.Write(p)
	if sent := c.sent.Add(int64(n)); sent >= boundedBytes && sent-int64(n) < boundedBytes {
		c.limitUnsent(0)
	}
	return n, err
}

// limitUnsent sets the bound, or the system's default for 0. The connection also works if it fails.
func (c *shortQueue) limitUnsent(bytes int) {
	if raw, err := c.SyscallConn(); err == nil {
		_ = raw.Control(func(fd uintptr) { _ = unix.SetsockoptInt(int(fd), unix.IPPROTO_TCP, unix.TCP_NOTSENT_LOWAT, bytes) })
	}
}
