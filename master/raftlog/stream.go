package raftlog

import (
	"cmp"
	"errors"
	"io"
	"net"
	"sync"
	"time"

	"github.com/hashicorp/raft"

	"dfs/internal/dfserr"
)

// This file decides when the transfer of a snapshot to a follower has failed. Neither its duration
// nor a pause says so: the leader sends nothing while it steps over deleted keys, of which there
// may be any number. Each end therefore gives up only when the heartbeats have stopped, which use
// another connection and need no disk.

const (
	// leaderSilence is how long a follower waits for a leader that sends neither the stream nor
	// heartbeats. It is short, because Raft reads the stream on the goroutine that votes.
	leaderSilence = 3 * time.Second
	// followerSilence is how long a leader waits for a follower that answers no heartbeat.
	followerSilence = 30 * time.Second
)

// InstallSnapshot sends a snapshot. Raft's transport would set a deadline in proportion to the
// snapshot's size, so each snapshot gets a connection and a transport without deadlines.
func (t *peerTransport) InstallSnapshot(
	id raft.ServerID, target raft.ServerAddress, args *raft.InstallSnapshotRequest, resp *raft.InstallSnapshotResponse, data io.Reader,
) error {
	message := t.next()
	conn, err := t.layer.dial(t.layer.cfg.SnapshotNetwork, target, rpcTimeout)
	if err != nil {
		return err
	}
	var silent error
	began := time.Now()
	stop := watch(followerSilence/10, func() bool {
		if min(time.Since(began), time.Since(t.lastAck(id).at)) < followerSilence {
			return true
		}
		silent = dfserr.Errorf(dfserr.ErrUnavailable, "master %s has not answered a heartbeat for %v", id, followerSilence)
		_ = conn.Close() // the transport sees the error
		return false
	})
	own := raft.NewNetworkTransportWithConfig(&raft.NetworkTransportConfig{
		Stream: &oneConn{conn, make(chan struct{})}, Logger: libraryLogger{t.logger}, MsgpackUseNewTimeFormat: true,
	})
	err = errors.Join(own.InstallSnapshot(id, target, args, resp, data), own.Close())
	if stop(); err != nil {
		return cmp.Or(silent, err)
	}
	if resp.Success && resp.Term == args.Term {
		t.recordAck(id, args.Term, message, func(uint64) uint64 { return args.LastLogIndex })
	}
	return nil
}

// watch calls again at intervals until it returns false or stop is called. stop waits for it.
func watch(every time.Duration, again func() bool) (stop func()) {
	stopped := make(chan struct{})
	var wg sync.WaitGroup
	wg.Go(func() {
		for more := true; more; more = again() {
			select {
			case <-time.After(every):
			case <-stopped:
				return
			}
		}
	})
	return func() {
		close(stopped)
		wg.Wait()
	}
}

// oneConn is a raft.StreamLayer that accepts nothing, and has already dialled its only connection.
type oneConn struct {
	conn   net.Conn
	closed chan struct{}
}

func (c *oneConn) Dial(raft.ServerAddress, time.Duration) (net.Conn, error) { return c.conn, nil }
func (c *oneConn) Addr() net.Addr                                           { return c.conn.LocalAddr() }

func (c *oneConn) Accept() (net.Conn, error) {
	<-c.closed
	return nil, net.ErrClosed
}

// Close leaves the connection to the transport, which closes it after a snapshot.
func (c *oneConn) Close() error {
	close(c.closed)
	return nil
}

// snapshotStream is a snapshot that arrives from the leader of a term.
type snapshotStream struct {
	io.Reader
	from *peerTransport
	term uint64
}

// Read closes the inbound connections if the leader falls silent while it waits.
func (r snapshotStream) Read(p []byte) (int, error) {
	defer watch(leaderSilence, func() bool {
		alive := r.from.heardWithin(leaderSilence, r.term)
		if !alive {
			r.from.layer.closeInbound()
		}
		return alive
	})()
	return r.Reader.Read(p)
}

// recordHeartbeat notes a heartbeat from the leader of a term.
func (t *peerTransport) recordHeartbeat(term uint64) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if term >= t.heardTerm {
		t.heardTerm, t.heardAt = term, time.Now()
	}
}

// heardIn reports whether term is the latest in which another master has sent a heartbeat.
func (t *peerTransport) heardIn(term uint64) bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.heardTerm == term
}

// heardWithin reports whether the leader of term has sent a heartbeat within d, and no successor of
// it has sent any.
func (t *peerTransport) heardWithin(d time.Duration, term uint64) bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.heardTerm == term && time.Since(t.heardAt) < d
}
