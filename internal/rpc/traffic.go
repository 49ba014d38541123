package rpc

import (
	"net"
	"sync/atomic"

	"dfs/internal/dfs"
)

// Traffic counts all bytes sent to and received from a peer so far. It lets a caller on a slow link
// see progress, because gRPC reports a message only once it is complete.
type Traffic struct{ Sent, Received int64 }

// Moved is the growth of Traffic, in bytes, that counts as progress. It is more than keepalives
// cause.
const Moved = 4 * dfs.KiB

type traffic struct{ sent, received atomic.Int64 }

// countedConn counts the bytes on a connection.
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

// Traffic returns the byte counts for the connections of GetServer and GetWide.
func (p *Pool) Traffic(addr string, id dfs.ServerID) (sum Traffic) {
	p.mu.Lock()
	defer p.mu.Unlock()
	sum.add(p.peers[peerKey{addr: addr, server: id, wide: true}])
	for lane := range Lane(p.opts.Conns) {
		sum.add(p.peers[peerKey{addr: addr, server: id, lane: lane}])
	}
	return sum
}

// LaneTraffic returns the byte counts for the connection of GetLane.
func (p *Pool) LaneTraffic(addr string, id dfs.ServerID, lane Lane) (t Traffic) {
	p.mu.Lock()
	defer p.mu.Unlock()
	t.add(p.peers[peerKey{addr: addr, server: id, lane: lane}])
	return t
}

// add adds the counts of a peer, which may be nil.
func (t *Traffic) add(pe *peer) {
	if pe != nil {
		t.Sent += pe.traffic.sent.Load()
		t.Received += pe.traffic.received.Load()
	}
}
