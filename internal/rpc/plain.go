package rpc

import (
	"net"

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

// checkServer returns an error if a server without TLS has dialed a program of another local user.
// Any user can take the port of a server that has stopped, and would get replicas or the Raft log.
func checkServer(conn net.Conn) error {
	if !IsLoopback(conn.RemoteAddr().String()) {
		return nil // Only a server with TLS listens there, and its reply says what to do.
	}
	uid, err := localuser.Server(conn)
	switch {
	case err != nil:
		return dfserr.Errorf(dfserr.ErrUnavailable, "%v", err)
	case !localuser.IsTrusted(uid):
		return dfserr.Errorf(dfserr.ErrUnavailable,
			"a program of user %d listens on %s, but all servers of a cluster without TLS must run as the same user", uid, conn.RemoteAddr())
	}
	return nil
}
