package raftlog

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net"
	"sync"
	"sync/atomic"
	"time"

	"github.com/hashicorp/raft"

	"dfs/internal/dfserr"
)

// layer implements raft.StreamLayer on a Network. Once the latch is closed it refuses to dial and
// its connections send nothing, so no vote or acknowledgement leaves a node whose storage has
// failed.
type layer struct {
	net.Listener
	cfg         Config
	latch       *latch
	minIndex    atomic.Uint64                 // the highest handshake.calleeMinIndex received
	isSoleVoter func() (last uint64, is bool) // Node.isSoleVoter
	ctx         context.Context               // for dials; cancelled by hangUp
	stop        context.CancelFunc

	mu     sync.Mutex
	conns  map[*latchedConn]struct{} // open connections in both directions. Guarded by mu.
	closed bool                      // Guarded by mu.
	served sync.WaitGroup            // accepted connections that Raft has not closed
}

// address is a net.Addr of any network.
type address string

func (a address) Network() string { return "tcp" }
func (a address) String() string  { return string(a) }

// listen makes the layer.
func listen(ctx context.Context, cfg Config, l *latch) (*layer, error) {
	var failed error
	for _, addr := range cfg.Bind {
		ln, err := cfg.Network.Listen(ctx, addr)
		if err != nil {
			failed = fmt.Errorf("raft: listen on %q: %w", addr, err)
			continue
		}
		s := &layer{Listener: ln, cfg: cfg, latch: l, conns: make(map[*latchedConn]struct{})}
		s.ctx, s.stop = context.WithCancel(context.WithoutCancel(ctx))
		return s, nil
	}
	return nil, failed
}

// Addr returns this node's id, which Raft uses as its address. Config.Address maps ids to network
// addresses, so that masters can move.
func (ly *layer) Addr() net.Addr { return address(ly.cfg.ID) }

// Accept returns the next connection.
func (ly *layer) Accept() (net.Conn, error) {
	c, err := ly.Listener.Accept()
	if err != nil {
		return nil, err
	}
	return ly.track(c, true)
}

// track wraps a connection and remembers it, so that Close can end it: Raft leaves accepted ones
// open until the other side closes them.
func (ly *layer) track(c net.Conn, accepted bool) (net.Conn, error) {
	ly.mu.Lock()
	defer ly.mu.Unlock()
	if ly.closed || !accepted && ly.ctx.Err() != nil {
		return nil, errors.Join(net.ErrClosed, c.Close())
	}
	l := &latchedConn{Conn: c, layer: ly, accepted: accepted, handshakeDone: !accepted}
	ly.conns[l] = struct{}{}
	if accepted {
		ly.served.Add(1)
	}
	return l, nil
}

// Dial connects to the master with an id, and sends the handshake.
func (ly *layer) Dial(id raft.ServerAddress, timeout time.Duration) (net.Conn, error) {
	return ly.dial(ly.cfg.Network, id, timeout)
}

func (ly *layer) dial(network Network, id raft.ServerAddress, timeout time.Duration) (net.Conn, error) {
	if err := cmp.Or(ly.latch.err(), ly.ctx.Err()); err != nil {
		return nil, err
	}
	addr := ly.Listener.Addr().String()
	if string(id) != ly.cfg.ID {
		addr = ly.cfg.Address(string(id))
	}
	if addr == "" {
		return nil, dfserr.Errorf(dfserr.ErrUnavailable, "master %s has not been found yet", id)
	}
	ctx, cancel := context.WithTimeout(ly.ctx, timeout)
	defer cancel()
	c, err := network.Dial(ctx, addr)
	if err != nil {
		return nil, err
	}
	if c, err = ly.track(c, false); err != nil { // first, so that hangUp can interrupt the handshake
		return nil, err
	}
	last, _ := ly.isSoleVoter()
	g := handshake{callerLastIndex: last, cluster: ly.cfg.Cluster, from: ly.cfg.ID, to: string(id), calleeMinIndex: uint64(ly.cfg.KnownIndex(string(id)))}
	if err := g.write(c, timeout); err != nil {
		return nil, errors.Join(err, c.Close())
	}
	return c, nil
}

// closeInbound closes the connections that other masters have made.
func (ly *layer) closeInbound() {
	ly.mu.Lock()
	defer ly.mu.Unlock()
	for c := range ly.conns {
		if c.accepted {
			_ = c.Conn.Close() // the connection's user sees the error
		}
	}
}

// hangUp closes all connections, and dials no new ones.
func (ly *layer) hangUp() {
	ly.stop()
	ly.mu.Lock()
	defer ly.mu.Unlock()
	for c := range ly.conns {
		_ = c.Conn.Close() // the connection's user sees the error
	}
}

// Close stops listening, hangs up, and waits until Raft has released the accepted connections.
func (ly *layer) Close() error {
	err := ly.Listener.Close()
	ly.mu.Lock()
	ly.closed = true
	ly.mu.Unlock()
	ly.hangUp()
	ly.served.Wait()
	return err
}

// latchedConn writes nothing once the latch is closed, and reads nothing that was meant for another
// node.
type latchedConn struct {
	net.Conn
	layer         *layer
	accepted      bool
	handshakeDone bool // used only by the reading goroutine
	once          sync.Once
}

// Read first checks the handshake of an accepted connection.
func (c *latchedConn) Read(p []byte) (int, error) {
	if !c.handshakeDone {
		if err := c.layer.check(c.Conn); err != nil {
			c.layer.cfg.Logger.Warn("closing a connection from another master", "from", c.RemoteAddr(), "error", err)
			return 0, err
		}
		c.handshakeDone = true
	}
	return c.Conn.Read(p)
}

func (c *latchedConn) Write(p []byte) (int, error) {
	if err := c.layer.latch.err(); err != nil {
		return 0, err
	}
	return c.Conn.Write(p)
}

// Close ends the connection. Raft's goroutine for an accepted one calls it last.
func (c *latchedConn) Close() error {
	err := c.Conn.Close()
	c.once.Do(func() {
		c.layer.mu.Lock()
		defer c.layer.mu.Unlock()
		delete(c.layer.conns, c)
		if c.accepted {
			c.layer.served.Done()
		}
	})
	return err
}
