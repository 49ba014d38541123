package rpc

import (
	"context"
	"errors"
	"net"
	"syscall"
	"time"

	"github.com/hashicorp/go-hclog"

	"dfs/internal/dfs"
	"dfs/internal/dfserr"
	"dfs/internal/hosts"
	"dfs/internal/platform"
)

// TCP returns the real network. It listens on loopback only (CheckListenAddr) and dials directly,
// without proxies.
func TCP() Network { return tcpNetwork{} }

// OwnTCP is TCP that connects only to programs of its own user and root.
func OwnTCP() Network { return tcpNetwork{checksServers: true} }

// ServerTCP is TCP for a server's process. Its listeners use SpareDescriptors, and take any address
// if the server encrypts. Otherwise it connects as OwnTCP does.
func ServerTCP(encrypts bool, log hclog.Logger) Network {
	return tcpNetwork{anywhere: encrypts, checksServers: !encrypts, log: log}
}

// ForBulk returns n for transfers that would have to start again if their connection broke. Its TCP
// connections wait DataPingTimeout for a peer that reads nothing. Other networks have no such
// limit.
func ForBulk(n Network) Network {
	if tcp, ok := n.(tcpNetwork); ok {
		tcp.bulk = true
		return tcp
	}
	return n
}

// ForPeers returns n for a listener that may use the spared descriptors, so that many clients
// cannot prevent an election.
func ForPeers(n Network) Network {
	if tcp, ok := n.(tcpNetwork); ok {
		tcp.log = nil
		return tcp
	}
	return n
}

type tcpNetwork struct {
	anywhere, bulk bool
	checksServers  bool
	log            hclog.Logger // set by ServerTCP
}

func (n tcpNetwork) Listen(ctx context.Context, addr string) (net.Listener, error) {
	if err := CheckListenAddr(addr); err != nil && !n.anywhere {
		return nil, err
	}
	// Accepted connections inherit the timeout. gRPC would set it, but not on a wrapped connection.
	lc := net.ListenConfig{Control: setUserTimeout(DataPingTimeout)}
	lc.SetMultipathTCP(false) // it has no such timeout
	lis, err := hosts.Try(ctx, lc.Listen, "tcp", addr)
	if err != nil {
		return nil, err
	}
	if n.log != nil {
		lis = SpareDescriptors(lis, n.log)
	}
	return socketListener{lis}, nil
}

// socketListener passes the connections that it accepts through newSocket.
type socketListener struct{ net.Listener }

func (l socketListener) Accept() (net.Conn, error) {
	conn, err := l.Listener.Accept()
	if err != nil {
		return nil, err
	}
	limitUnsent(conn)
	return newSocket(conn), nil
}

// maxUnsent bounds the bytes that wait in a server's socket and are not yet in flight. The rest
// waits in the process, where a chunkserver can see that its link is busy, and where a small reply
// can overtake it.
const maxUnsent = 512 * dfs.KiB

// limitUnsent applies maxUnsent. A connection also works without it.
func limitUnsent(conn net.Conn) {
	if raw, err := conn.(*net.TCPConn).SyscallConn(); err == nil {
		_ = raw.Control(func(fd uintptr) { platform.LimitUnsent(fd, maxUnsent) })
	}
}

func (n tcpNetwork) Dial(ctx context.Context, addr string) (net.Conn, error) {
	d := net.Dialer{Control: setUserTimeout(unackedTimeout)}
	if n.bulk {
		d.Control = setUserTimeout(DataPingTimeout)
	}
	conn, err := hosts.Try(ctx, d.DialContext, "tcp", addr)
	if err == nil && n.checksServers {
		if err := checkServer(conn, 0); err != nil {
			return nil, errors.Join(err, conn.Close())
		}
	}
	if err == nil {
		return newSocket(conn), nil
	}
	if dfserr.IsRefused(err) {
		return nil, dfserr.Errorf(dfserr.ErrRefused, "dial %s", addr)
	}
	if ctx.Err() != nil {
		return nil, dfserr.Errorf(ctx.Err(), "dial %s", addr)
	}
	return nil, dfserr.Errorf(dfserr.ErrUnavailable, "dial %s: %v", addr, err)
}

// setUserTimeout returns a hook that makes the kernel close a connection whose data the peer has
// not acknowledged for the given time. Linux also closes it if the peer's receive window stays
// closed for that long, as when its process reads nothing.
func setUserTimeout(timeout time.Duration) func(network, address string, c syscall.RawConn) error {
	return func(_, _ string, c syscall.RawConn) error {
		var failed error
		err := c.Control(func(fd uintptr) { failed = platform.SetUserTimeout(fd, timeout) })
		return errors.Join(err, failed)
	}
}
