package rpc

import (
	"net"
	"sync/atomic"

	"dfs/internal/dfs"
)

// Traffic is what has gone over the connections to a peer so far, whatever for, in bytes. By it,
// whoever waits over a slow link sees that something moves: gRPC tells of a message only when all
// of it is there.
type Traffic struct{ Sent, Received int64 }

// Moved is by how many bytes traffic has to grow to show that something moves: more than
// keepalives.
const Moved = 4 * dfs.KiB

type traffic struct{ sent, received atomic.Int64 }

// countedConn counts what goes over a connection.
type countedConn struct {
	net.Conn
	traffic *traffic
}

func (c countedConn) Read(b []byte) (int, error) {
	n, err := c.Conn.Read(b)
	c.traffic.received.Add(int64(n))
	return n, err
}

func (c countedConn) Write(b []byte) (int, error) {
	n, err := c.Conn.Write(b)
	c.traffic.sent.Add(int64(n))
	return n, err
}

// Traffic returns what has gone over the connections of GetServer(addr, id).
func (p *Pool) Traffic(addr string, id dfs.ServerID) Traffic {
	p.mu.Lock()
	defer p.mu.Unlock()
	if pe := p.peers[peerKey{addr: addr, server: id}]; pe != nil {
		return Traffic{pe.traffic.sent.Load(), pe.traffic.received.Load()}
	}
	return Traffic{}
}
