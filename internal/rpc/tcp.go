package rpc

import (
	"context"
	"errors"
	"net"
	"syscall"

	"golang.org/x/sys/unix"

	"dfs/internal/dfserr"
)

// TCP returns the real network. It listens on loopback only (CheckListenAddr) and dials directly,
// without proxies.
func TCP() Network { return tcpNetwork{} }

// TCPForTLS is TCP for servers that encrypt: it listens on any address.
func TCPForTLS() Network { return tcpNetwork{anywhere: true} }

type tcpNetwork struct{ anywhere bool }

func (n tcpNetwork) Listen(ctx context.Context, addr string) (net.Listener, error) {
	if err := CheckListenAddr(addr); err != nil && !n.anywhere {
		return nil, err
	}
	var lc net.ListenConfig
	return lc.Listen(ctx, "tcp", addr)
}

func (tcpNetwork) Dial(ctx context.Context, addr string) (net.Conn, error) {
	d := net.Dialer{Control: setUserTimeout}
	conn, err := d.DialContext(ctx, "tcp", addr)
	if err == nil {
		return conn, nil
	}
	if dfserr.IsRefused(err) {
		return nil, dfserr.Errorf(dfserr.ErrRefused, "dial %s", addr)
	}
	if ctx.Err() != nil {
		return nil, dfserr.Errorf(ctx.Err(), "dial %s", addr)
	}
	return nil, dfserr.Errorf(dfserr.ErrUnavailable, "dial %s: %v", addr, err)
}

// setUserTimeout makes the kernel close a connection whose data the peer has not acknowledged for
// unackedTimeout.
func setUserTimeout(_, _ string, c syscall.RawConn) error {
	var failed error
	err := c.Control(func(fd uintptr) {
		failed = unix.SetsockoptInt(int(fd), unix.IPPROTO_TCP, unix.TCP_USER_TIMEOUT, int(unackedTimeout.Milliseconds()))
	})
	return errors.Join(err, failed)
}
