package gateway

import (
	"net"
	"syscall"

	"golang.org/x/sys/unix"
)

// maxUnsentBytes bounds what a socket queues beyond the bytes in flight, so it does not limit the
// rate on a long link.
const maxUnsentBytes = 128 << 10

// shortQueues is a listener whose connections block a writer soon after their client stops reading.
// The kernel would otherwise accept several MiB, and a download would read ahead as if the client
// had taken them.
type shortQueues struct{ net.Listener }

// Accept implements net.Listener.
func (l shortQueues) Accept() (net.Conn, error) {
	conn, err := l.Listener.Accept()
	if socket, ok := conn.(syscall.Conn); ok {
		if raw, err := socket.SyscallConn(); err == nil {
			// The connection works without the option too.
			_ = raw.Control(func(fd uintptr) {
				_ = unix.SetsockoptInt(int(fd), unix.IPPROTO_TCP, unix.TCP_NOTSENT_LOWAT, maxUnsentBytes)
			})
		}
	}
	return conn, err
}
