package rpc

import (
	"net"
	"sync"

	"google.golang.org/grpc/credentials"

	"dfs/internal/dfserr"
	"dfs/internal/localuser"
)

// plainCredentials let the Guard of a server without TLS identify each connection.
type plainCredentials struct {
	credentials.TransportCredentials // insecure
	guard                            Guard
}

// ServerHandshake implements credentials.TransportCredentials.
func (c plainCredentials) ServerHandshake(raw net.Conn) (net.Conn, credentials.AuthInfo, error) {
	who, err := c.guard.GreetPlain(raw)
	if err != nil {
		return nil, nil, err
	}
	conn, info, err := c.TransportCredentials.ServerHandshake(raw)
	return conn, connInfo{AuthInfo: info, who: who}, err
}

// Clone implements credentials.TransportCredentials.
func (c plainCredentials) Clone() credentials.TransportCredentials { return c }

// checkServer returns an error if a connection without TLS leads to a program of another user than
// root, this process's or owner. Any user can take the port of a server that has stopped, and would
// get what is sent there.
func checkServer(conn net.Conn, owner uint32) error {
	if !IsLoopback(conn.RemoteAddr().String()) {
		return nil // Only a server with TLS listens there, and its reply says what to do.
	}
	uid, err := localuser.Server(conn)
	switch {
	case err != nil:
		return dfserr.Errorf(dfserr.ErrUnavailable, "%v", err)
	case uid != owner && !localuser.IsTrusted(uid):
		return dfserr.Errorf(dfserr.ErrUnavailable,
			"a program of user %d listens on %s, but another user runs this cluster; without TLS, all servers must have the same user", uid, conn.RemoteAddr())
	}
	return nil
}

// ServerUser keeps the pools of a client without TLS with the user who runs the first server that
// it has reached. The zero value is ready, and safe for concurrent use.
type ServerUser struct {
	first sync.Once
	uid   uint32
	known bool // false if the kernel could not name that user, as on other systems than Linux
}

// check is checkServer for that user. u may be nil.
func (u *ServerUser) check(conn net.Conn) error {
	if u == nil {
		return nil
	}
	isFirst := false
	u.first.Do(func() {
		uid, err := localuser.Server(conn)
		isFirst, u.uid, u.known = true, uid, err == nil
	})
	if isFirst || !u.known {
		return nil
	}
	return checkServer(conn, u.uid)
}
