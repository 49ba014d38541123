package rpc

import (
	"io"
	"net"
	"os"
	"syscall"

	"dfs/internal/dfserr"
	"dfs/internal/platform"
	"dfs/internal/race"
)

// socket is a TCP connection that reads and writes without telling Go's scheduler.
//
// Package net treats each read and write as a call that may block. If it takes more than about
// 20 µs, as 64 KiB do, the runtime's monitor hands the processor to another thread, and keeps
// polling at that rate. But the socket is non-blocking, so those thread switches gain nothing.
// Waiting, deadlines and Close remain the work of package net.
type socket struct {
	net.Conn
	raw syscall.RawConn
}

// newSocket wraps a TCP connection, and returns any other connection as it is. The race detector
// needs the calls of package net, from which it learns that a read follows the peer's write.
func newSocket(conn net.Conn) net.Conn {
	tcp, ok := conn.(*net.TCPConn)
	if !ok || race.Enabled || !platform.Linux {
		return conn
	}
	raw, err := tcp.SyscallConn()
	if err != nil {
		return conn
	}
	return &socket{conn, raw}
}

// SyscallConn implements syscall.Conn.
func (s *socket) SyscallConn() (syscall.RawConn, error) { return s.raw, nil }

func (s *socket) Read(p []byte) (n int, err error) {
	if len(p) == 0 {
		return 0, nil
	}
	var errno syscall.Errno
	err = s.raw.Read(func(fd uintptr) bool {
		n, errno = platform.RawRead(fd, p)
		return !dfserr.IsNotReady(errno)
	})
	if err == nil && errno == 0 && n == 0 {
		return 0, io.EOF
	}
	return n, s.failure("read", errno, err)
}

func (s *socket) Write(p []byte) (n int, err error) {
	var errno syscall.Errno
	err = s.raw.Write(func(fd uintptr) bool {
		for errno = 0; errno == 0 && n < len(p); {
			var sent int
			sent, errno = platform.RawWrite(fd, p[n:])
			n += sent
		}
		return !dfserr.IsNotReady(errno)
	})
	return n, s.failure("write", errno, err)
}

// failure returns the error that package net would report, or nil. waitErr is the error of the wait
// for the socket, such as an expired deadline.
func (s *socket) failure(op string, errno syscall.Errno, waitErr error) error {
	if waitErr != nil || errno == 0 {
		return waitErr
	}
	return &net.OpError{Op: op, Net: "tcp", Source: s.LocalAddr(), Addr: s.RemoteAddr(), Err: os.NewSyscallError(op, errno)}
}
