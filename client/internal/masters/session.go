package masters

import (
	"context"
	"errors"
	"math/rand/v2"
	"sync/atomic"
	"time"

	"dfs/internal/boottime"
	"dfs/internal/dfs"
	"dfs/internal/dfserr"
	"dfs/internal/statefile"
	dfsv1 "dfs/proto/dfs/v1"
)

// Session is a client's session at the masters. It is opened on first use, renewed by a keep-alive
// stream, and replaced when the masters no longer know it.
type Session struct {
	ID  uint64
	TTL time.Duration // how long the masters keep it after the client's last message

	m      *Conn
	life   context.Context    // ends when the session is lost or closed
	cancel context.CancelFunc // ends life, and with it the stream
	lost   chan struct{}      // closed when the masters no longer know the session
	seqs   *seqWindow

	renewals chan chan<- bool // takes the requests of Renew to the stream
	record   statefile.Record // guarded by Conn.mu

	streamBroken atomic.Bool // a stream has ended, and no later one has been answered

	until     atomic.Pointer[boottime.Instant] // written under Conn.mu: the earliest time at which it can expire
	confirmed context.Context                  // guarded by Conn.mu: ends at until, or when the session is lost
	unconfirm context.CancelFunc               // guarded by Conn.mu: ends confirmed
	lapse     *time.Timer                      // guarded by Conn.mu: calls unconfirm at until
	changed   chan struct{}                    // guarded by Conn.mu: closed when until advances or the session is lost
}

// Session returns the current session, or nil. It takes no lock. Once it stops returning a lost
// session, Holder.Lost has been called for that session or is about to be.
func (m *Conn) Session() *Session { return m.session.Load() }

// SessionID returns the id of the current session, or 0.
func (m *Conn) SessionID() uint64 {
	if s := m.Session(); s != nil {
		return s.ID
	}
	return 0
}

// FirstSession returns the id of the oldest session that the client has had or inherited, or 0. Ids
// are Raft indexes, so it shows which writes are younger than the client.
func (m *Conn) FirstSession() uint64 { return m.first.Load() }

// OpenSession returns the current session, opening one if there is none.
func (m *Conn) OpenSession(ctx context.Context) (*Session, error) {
	if s := m.Session(); s != nil {
		return s, nil
	}
	select {
	case m.opening <- struct{}{}:
		defer func() { <-m.opening }()
	case <-ctx.Done():
		return nil, ctx.Err()
	}
	if s := m.Session(); s != nil {
		return s, nil
	}
	for {
		switch {
		case m.stopped.Load():
			return nil, dfserr.Errorf(dfserr.ErrClosed, "client")
		case m.Reservations.isFenced():
			return nil, errFenced
		}
		// A new session can expire while it waits for a reservation.
		if s, err := m.open(ctx); !errors.Is(err, dfserr.ErrUnknownSession) {
			return s, err
		}
	}
}

func (m *Conn) open(ctx context.Context) (*Session, error) {
	req := &dfsv1.OpenSessionRequest{
		Client: m.cfg.Name, Nonce: rand.Uint64() | 1, ClusterId: uint64(m.cfg.ClusterID), Caches: m.cache != nil,
		NearServer: uint64(m.cfg.NearServer), Rack: m.cfg.Rack, Software: dfs.ClientVersion(), Mirror: m.mirror.Load(),
	}
	var reply *dfsv1.OpenSessionReply
	asked := m.cfg.Boot.Now()
	err := m.NoBarrier().Call(ctx, func(ctx context.Context, c dfsv1.MasterClient) (err error) {
		reply, err = c.OpenSession(ctx, req)
		return err
	})
	if err != nil {
		return nil, err
	}
	if want := m.cfg.ClusterID; want != 0 && dfs.ClusterID(reply.GetClusterId()) != want {
		return nil, dfserr.Errorf(dfserr.ErrWrongCluster, "the masters belong to cluster %s, not %s", dfs.ClusterID(reply.GetClusterId()), want)
	}
	m.learnRestore(reply)
	m.near.Store(nearOf(reply))
	if m.cfg.Rack != "" && reply.GetNearRack() == "" {
		m.cfg.Logger.Warn("no chunkserver is in this machine's rack: check its name against 'dfs admin report'", "rack", m.cfg.Rack)
	}
	life, cancel := context.WithCancel(context.Background())
	s := &Session{
		ID: reply.GetSession(), TTL: max(time.Second, time.Duration(reply.GetTtlMs())*time.Millisecond),
		m: m, life: life, cancel: cancel, lost: make(chan struct{}), changed: make(chan struct{}), seqs: newSeqWindow(),
		renewals: make(chan chan<- bool),
	}
	if err := m.Reservations.admit(ctx, s); err != nil {
		cancel()
		bounded, cancel := context.WithTimeout(m.ctx, m.cfg.CallTimeout)
		defer cancel()
		m.closeSession(bounded, s) // it may have some of the locks
		return nil, err
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.stopped.Load() {
		cancel()
		return nil, dfserr.Errorf(dfserr.ErrClosed, "client")
	}
	until := livesUntil(asked, reply.GetTtlMs())
	s.until.Store(&until)
	s.confirmLocked()
	s.lapse = time.AfterFunc(m.cfg.Boot.Until(until), s.lapsed)
	s.record = m.sessions.Add(s.ID, s.ID)
	m.first.CompareAndSwap(0, s.ID)
	m.session.Store(s)
	m.holder.Began(asked)
	m.wg.Go(func() { m.keepAlive(life, s) })
	return s, nil
}

// Lose discards a session that the masters no longer know.
func (m *Conn) Lose(s *Session) {
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.Session() != s {
		return
	}
	m.cfg.Logger.Warn("session expired at the master; the next operation opens a new one", "session", s.ID)
	m.session.Store(nil)
	m.holder.Lost()
	m.sessions.Remove(s.record)
	m.Handles.lost()
	s.cancel()
	s.stopLocked()
	close(s.lost)
	close(s.changed)
	m.Reservations.lostLocked()
}

// End closes the session at the masters, on a best-effort basis until ctx ends. It follows Stop.
// During an unfinished handover it leaves the session open, with any locks, for the next process.
func (m *Conn) End(ctx context.Context) {
	m.mu.Lock()
	s := m.Session()
	m.session.Store(nil)
	m.mu.Unlock()
	if m.cache != nil {
		m.DropCache()
	}
	if s == nil {
		return
	}
	s.cancel() // stops retries of writes under its locks (MaySend)
	m.mu.Lock()
	s.stopLocked()
	inheriting := len(m.predecessors) > 0
	m.mu.Unlock()
	if !inheriting {
		m.closeSession(ctx, s)
	}
}

// closeSession closes a session at the masters, on a best-effort basis until ctx ends.
func (m *Conn) closeSession(ctx context.Context, s *Session) {
	err := m.NoBarrier().Call(ctx, func(ctx context.Context, c dfsv1.MasterClient) error {
		_, err := c.CloseSession(ctx, &dfsv1.CloseSessionRequest{Session: s.ID})
		return err
	})
	if err != nil {
		m.cfg.Logger.Debug("cannot close the session at the master; it will expire", "session", s.ID, "error", err)
	}
}

// stopLocked stops the timer and the confirmed context of a session that has ended.
func (s *Session) stopLocked() {
	s.lapse.Stop()
	s.unconfirm()
}

// Lost is closed when the masters no longer know the session.
func (s *Session) Lost() <-chan struct{} { return s.lost }

// Life returns a context that ends when the session is lost or closed, before the client opens
// another. No call under it is therefore made in a later session.
func (s *Session) Life() context.Context { return s.life }

// Confirmed returns a context that lasts as long as the session cannot have expired. If it may have
// expired already, alive is nil, and changed is closed when the session is renewed or lost.
func (s *Session) Confirmed() (alive context.Context, changed <-chan struct{}) {
	s.m.mu.Lock()
	defer s.m.mu.Unlock()
	// The timer may fire late, especially after the process was stopped or the machine suspended.
	if !s.lives() || s.confirmed.Err() != nil {
		s.m.Wake() // send a keep-alive message now
		return nil, s.changed
	}
	return s.confirmed, nil
}

// confirmLocked starts a new period in which the session is confirmed.
func (s *Session) confirmLocked() {
	s.confirmed, s.unconfirm = context.WithCancel(context.Background())
}

// lives reports whether the session cannot have expired yet.
func (s *Session) lives() bool { return s.m.cfg.Boot.Now().Before(*s.until.Load()) }

// MaySend implements chunkio.Guard for mutations under the session's locks. While the session may
// have expired, it holds them back until the leader renews the session or reports it lost.
func (s *Session) MaySend() (changed <-chan struct{}, err error) {
	switch {
	case s.life.Err() != nil:
		return nil, dfserr.Errorf(dfserr.ErrLocksLost, "the session ended while the file was being written")
	case s.lives():
		return nil, nil
	}
	s.m.Wake() // send a keep-alive message now
	return nil, dfserr.Errorf(dfserr.ErrBusy, "no master has confirmed the session that holds locks on the file")
}

// livesUntil returns the earliest expiry of a session that was renewed by a message sent at the
// given time. A tenth of the TTL is a margin for clock drift and for writes in flight.
func livesUntil(sent boottime.Instant, ttlMS int64) boottime.Instant {
	ttl := time.Duration(ttlMS) * time.Millisecond
	return sent.Add(ttl - ttl/10)
}

// Renew returns once the leader has answered a keep-alive message that was sent after the call. The
// leader then knows all handles. ErrUnknownSession means that the session has ended.
func (s *Session) Renew(ctx context.Context) error {
	answered := make(chan bool, 1)
	for renewals := s.renewals; ; {
		select {
		case renewals <- answered:
			renewals = nil
		case ok := <-answered:
			if ok {
				return nil
			}
			renewals = s.renewals // ask the next stream
		case <-s.life.Done():
			return dfserr.Errorf(dfserr.ErrUnknownSession, "session %d", s.ID)
		case <-ctx.Done():
			return s.m.GaveUp(ctx.Err(), dfserr.Errorf(dfserr.ErrUnavailable, "no master has renewed the session"))
		}
	}
}

// renewed advances the session's earliest expiry.
func (s *Session) renewed(until boottime.Instant) {
	s.m.mu.Lock()
	defer s.m.mu.Unlock()
	if s.m.Session() != s || !s.until.Load().Before(until) {
		return
	}
	s.until.Store(&until)
	s.lapse.Reset(s.m.cfg.Boot.Until(until))
	if s.confirmed.Err() != nil {
		s.confirmLocked()
	}
	close(s.changed)
	s.changed = make(chan struct{})
}

// lapsed runs at the session's earliest expiry. It ends the confirmed context unless the session
// was renewed meanwhile.
func (s *Session) lapsed() {
	s.m.mu.Lock()
	defer s.m.mu.Unlock()
	if s.m.Session() == s && !s.lives() {
		s.unconfirm()
	}
}
