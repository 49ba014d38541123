package pki

import (
	"context"
	"crypto/tls"
	"errors"
	"net"
	"slices"
	"sync"
	"time"

	"dfs/internal/auth"
	"dfs/internal/localuser"
	"dfs/internal/rpc"
	"dfs/master/raftlog"
)

// RaftNetwork returns the network for Raft traffic. In a cluster with certificates it is encrypted
// and accepts only masters. Otherwise it accepts only the master's user and root.
func (a *Authority) RaftNetwork(n rpc.Network) raftlog.Network {
	if a == nil {
		return plainNetwork{n}
	}
	return tlsNetwork{n, a}
}

type plainNetwork struct{ rpc.Network }

func (p plainNetwork) Listen(ctx context.Context, addr string) (net.Listener, error) {
	ln, err := p.Network.Listen(ctx, addr)
	if err != nil {
		return nil, err
	}
	return localuser.TrustedOnly(ln), nil
}

type tlsNetwork struct {
	rpc.Network
	authority *Authority
}

func (s tlsNetwork) Listen(ctx context.Context, addr string) (net.Listener, error) {
	ln, err := s.Network.Listen(ctx, addr)
	if err != nil {
		return nil, err
	}
	c := s.authority.Holder.Server()
	c.VerifyConnection = func(state tls.ConnectionState) error { return s.authority.Guard.Master(&state) }
	l := &raftListener{Listener: ln, config: c, onRejected: s.authority.cfg.OnRejected, next: make(chan accepted), closed: make(chan struct{})}
	l.wg.Go(l.run)
	return l, nil
}

func (s tlsNetwork) Dial(ctx context.Context, addr string) (net.Conn, error) {
	plain, err := s.Network.Dial(ctx, addr)
	if err != nil {
		return nil, err
	}
	conn := tls.Client(plain, s.authority.Holder.Client(auth.MasterName))
	if err := conn.HandshakeContext(ctx); err != nil {
		return nil, errors.Join(err, plain.Close())
	}
	return conn, nil
}

// maxHandshakes bounds the unauthenticated connections to the Raft port.
const maxHandshakes = 64

// raftListener accepts only connections that have shown a master's certificate. Raft must not see
// others, because it allocates much memory for each connection and logs each failure.
type raftListener struct {
	net.Listener
	config     *tls.Config
	onRejected func(host string)
	next       chan accepted
	closed     chan struct{} // closed with mu held
	wg         sync.WaitGroup

	mu         sync.Mutex
	handshakes []*handshake // guarded by mu; oldest first, at most maxHandshakes
}

// accepted is what Accept returns.
type accepted struct {
	conn net.Conn
	err  error
}

// handshake is a connection that is not authenticated yet.
type handshake struct {
	plain net.Conn
	host  string
}

// run starts a handshake on each new connection, until Close.
func (l *raftListener) run() {
	for {
		plain, err := l.Listener.Accept()
		if err != nil {
			if !l.deliver(accepted{err: err}) { // Raft backs off before it accepts again
				return
			}
			continue
		}
		h := &handshake{plain: plain}
		h.host, _, _ = net.SplitHostPort(plain.RemoteAddr().String())
		if !l.begin(h) {
			_ = plain.Close()
			return
		}
		l.wg.Go(func() { l.runHandshake(h) })
	}
}

// begin registers a handshake, or returns false if the listener is closed. At the limit it drops
// the oldest handshake of the host that has most. If new connections had to wait instead, silent
// unauthenticated peers could keep masters out.
func (l *raftListener) begin(h *handshake) bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.isClosed() {
		return false
	}
	if len(l.handshakes) == maxHandshakes {
		of, most := map[string]int{}, 0
		for _, o := range l.handshakes {
			of[o.host]++
			most = max(most, of[o.host])
		}
		i := slices.IndexFunc(l.handshakes, func(o *handshake) bool { return of[o.host] == most })
		_ = l.handshakes[i].plain.Close() // runHandshake notices the close
		l.handshakes = slices.Delete(l.handshakes, i, i+1)
	}
	l.handshakes = append(l.handshakes, h)
	return true
}

// end unregisters a handshake. It returns false if begin has dropped it.
func (l *raftListener) end(h *handshake) bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	i := slices.Index(l.handshakes, h)
	if i >= 0 {
		l.handshakes = slices.Delete(l.handshakes, i, i+1)
	}
	return i >= 0
}

// runHandshake delivers a master's connection to Accept, and closes any other.
func (l *raftListener) runHandshake(h *handshake) {
	conn := tls.Server(h.plain, l.config)
	err := errors.Join(conn.SetDeadline(time.Now().Add(rpc.HandshakeTime)), conn.Handshake(), conn.SetDeadline(time.Time{}))
	if l.end(h) && err == nil && l.deliver(accepted{conn: conn}) {
		return
	}
	if !l.isClosed() {
		l.onRejected(h.host)
	}
	_ = h.plain.Close()
}

// deliver waits until Accept has taken a. It returns false if the listener is closed.
func (l *raftListener) deliver(a accepted) bool {
	select {
	case l.next <- a:
		return true
	case <-l.closed:
		return false
	}
}

func (l *raftListener) isClosed() bool {
	select {
	case <-l.closed:
		return true
	default:
		return false
	}
}

// Accept returns the next connection of a master.
func (l *raftListener) Accept() (net.Conn, error) {
	select {
	case a := <-l.next:
		return a.conn, a.err
	case <-l.closed:
		return nil, net.ErrClosed
	}
}

// Close ends the connections that Accept has not returned, and waits for their goroutines.
func (l *raftListener) Close() error {
	l.mu.Lock()
	if !l.isClosed() {
		close(l.closed)
	}
	for _, h := range l.handshakes {
		_ = h.plain.Close() // runHandshake notices the close
	}
	l.mu.Unlock()
	err := l.Listener.Close()
	l.wg.Wait()
	return err
}
