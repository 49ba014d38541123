package rpc

import (
	"errors"
	"net"
	"syscall"
	"testing"

	"dfs/internal/dfserr"
	"dfs/internal/suite"
	dfsv1 "dfs/proto/dfs/v1"
)

// serveAs starts a server without services whose socket belongs to a user, and returns its address.
func serveAs(t *testing.T, uid int) string {
	lc := net.ListenConfig{Control: func(_, _ string, c syscall.RawConn) (err error) {
		_ = c.Control(func(fd uintptr) { err = syscall.Fchown(int(fd), uid, -1) })
		return err
	}}
	lc.SetMultipathTCP(false)
	l, err := lc.Listen(t.Context(), "tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	server := NewServer(ServerOptions{})
	go server.Serve(acceptsAs{l, uid}) //nolint:errcheck // it ends with Stop
	t.Cleanup(server.Stop)
	return l.Addr().String()
}

// acceptsAs gives the accepted sockets to a user.
type acceptsAs struct {
	net.Listener
	uid int
}

func (l acceptsAs) Accept() (net.Conn, error) {
	conn, err := l.Listener.Accept()
	if err != nil {
		return nil, err
	}
	raw, err := conn.(*net.TCPConn).SyscallConn()
	if err == nil {
		_ = raw.Control(func(fd uintptr) { err = syscall.Fchown(int(fd), l.uid, -1) })
	}
	return conn, err
}

// A user who took the port of a stopped server got what the cluster's clients sent there.
func TestClientStaysWithTheUserOfItsServers(t *testing.T) {
	suite.Need(t, suite.Root)
	options := PoolOptions{ServerUser: new(ServerUser)}
	for _, c := range []struct {
		uid  int
		want error
	}{{64321, dfserr.ErrUnsupported}, {64322, dfserr.ErrUnavailable}, {0, dfserr.ErrUnsupported}, {64321, dfserr.ErrUnsupported}} {
		pool := NewPool(TCP(), options)
		defer pool.Close()
		conn, err := pool.Get(serveAs(t, c.uid))
		if err == nil {
			_, err = dfsv1.NewClusterClient(conn).Ping(t.Context(), &dfsv1.PingRequest{})
		}
		if !errors.Is(err, c.want) {
			t.Errorf("a call to a server of user %d: %v, want %v", c.uid, err, c.want)
		}
	}
}
