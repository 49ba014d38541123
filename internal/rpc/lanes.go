package rpc

import (
	"runtime"

	"google.golang.org/grpc"

	"dfs/internal/dfs"
)

// Lane numbers the connections of a Pool to one server, from 0. One goroutine at each end encrypts
// or decrypts all bytes of a connection, so a fast link needs several (PoolOptions.Conns). Call
// streams and wide connections have only lane 0.
type Lane int

// DefaultLanes returns the number of data connections that a process opens to each chunkserver. A
// busy connection takes one CPU, and the other work on its bytes takes another.
func DefaultLanes() int { return min(max(1, runtime.GOMAXPROCS(0)/2), 4) }

// LaneOf returns the lane for a chunk's mutations. It never changes, so they stay in order.
func (p *Pool) LaneOf(chunk dfs.ChunkID) Lane { return Lane(uint64(chunk) % uint64(p.opts.Conns)) }

// GetLane is like GetServer, but returns the connection of one lane.
func (p *Pool) GetLane(addr string, id dfs.ServerID, lane Lane) (*grpc.ClientConn, error) {
	return p.get(peerKey{addr: addr, server: id, lane: lane})
}

// nextLane returns the lanes to a server in turn.
func (p *Pool) nextLane(addr string, id dfs.ServerID) Lane {
	if p.opts.Conns == 1 {
		return 0
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	first := p.peers[peerKey{addr: addr, server: id}]
	if first == nil {
		return 0
	}
	first.turn = (first.turn + 1) % Lane(p.opts.Conns)
	return first.turn
}
