package masters

import (
	"context"
	"errors"
	"io"
	"math"
	"sync"
	"sync/atomic"
	"time"

	"dfs/internal/async"
	"dfs/internal/boottime"
	"dfs/internal/dfs"
	"dfs/internal/dfserr"
	"dfs/internal/resolver"
	dfsv1 "dfs/proto/dfs/v1"
)

// Wake signals that the cache is about to be used, so that an idle client renews its trust.
func (m *Conn) Wake() { async.Wake(m.busy) }

// WakeIfIdle is Wake for a caller that has already made Cache.UsedSince true. It costs next to
// nothing while the client is renewing its trust anyway.
func (m *Conn) WakeIfIdle() {
	if m.idle.Load() {
		m.Wake()
	}
}

// Stream returns the number of the stream on which leases and delegations are granted, or 0 if
// there is none. It takes no lock.
func (m *Conn) Stream() uint64 { return m.stream.Load() }

// Silence returns how long a keep-alive reply has been outstanding, or 0.
func (m *Conn) Silence() time.Duration {
	if since := m.silentSince.Load(); since != nil {
		return m.cfg.Boot.Since(*since)
	}
	return 0
}

// DropCache ends trust in the cache, and gives up all leases by closing the stream.
func (m *Conn) DropCache() {
	m.mu.Lock()
	cancelStream := m.cancelStream
	m.stream.Store(0)
	m.cancelStream = nil
	m.mu.Unlock()
	m.cache.Distrust()
	if cancelStream != nil {
		cancelStream()
	}
}

// keepAlive renews a session until ctx ends or the session is lost.
func (m *Conn) keepAlive(ctx context.Context, s *Session) {
	p := &resolver.Backoff{}
	for {
		held := m.login.held()
		err := m.renew(ctx, s, p)
		s.streamBroken.Store(true)
		if ctx.Err() != nil {
			return
		}
		if m.login.shouldRetry(ctx, held, err) {
			continue
		}
		if errors.Is(err, dfserr.ErrUnknownSession) {
			m.Lose(s)
			m.reopen()
			return
		}
		m.cfg.Logger.Debug("keep-alive stream failed", "error", err)
		if p.Wait(ctx) != nil {
			return
		}
	}
}

// reopen opens a new session at once if the client caches or has handles to announce.
func (m *Conn) reopen() {
	if m.stopped.Load() || m.cache == nil && m.Handles.none() {
		return
	}
	ctx, cancel := m.opContext(m.ctx)
	defer cancel()
	if _, err := m.OpenSession(ctx); err != nil {
		m.cfg.Logger.Warn("cannot open a new session; the next operation will retry", "error", err)
	}
}

// renew runs one keep-alive stream. It sends a message every third of the TTL, or more often while
// the cache is in use, and processes recalls as they arrive.
func (m *Conn) renew(ctx context.Context, s *Session, p *resolver.Backoff) error {
	m.markWaiting()
	c, chosen, err := m.pick()
	if err != nil {
		return err
	}
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	conn, err := c.KeepAlive(ctx)
	if err != nil {
		m.markFailed(chosen, err)
		return err
	}
	st := &stream{
		m: m, s: s, conn: conn, cancel: cancel, sent: map[uint64]boottime.Instant{},
		wake: make(chan struct{}, 1), recalls: make(chan recall, recallsWaiting),
		late: m.leader.Watch(ctx, chosen, cancel, func() bool { return m.Silence() > 0 }),
		answered: func() {
			p.Reset()
			m.leader.Answered(chosen)
		},
	}
	defer st.late.Stop()
	if m.cache != nil {
		m.Snapshots.Doubt()                   // the leader may have announced a change on no stream
		st.inUse = m.cache.Begin(st.giveBack) // first, because the leader assumes that a new stream has nothing cached
		st.names.kept = m.cache.Named()
		st.id = m.begin(cancel)
		defer m.end(st.id)
	}
	st.open = m.Handles.announce(st.id, st.wake)
	done := make(chan error, 1)
	m.wg.Go(func() { done <- st.receive(ctx) })
	m.wg.Go(func() { st.processRecalls() })
	sendErr := st.send(ctx)
	cancel()
	if err = <-done; err == nil {
		err = sendErr
	}
	st.endRenewals(math.MaxUint64, false)
	if !errors.Is(err, dfserr.ErrUnknownSession) {
		m.markFailed(chosen, err)
	}
	return err
}

// markWaiting records that a keep-alive reply is outstanding. It reports whether none was
// outstanding before.
func (m *Conn) markWaiting() bool {
	if m.silentSince.Load() != nil {
		return false
	}
	now := m.cfg.Boot.Now()
	return m.silentSince.CompareAndSwap(nil, &now)
}

// begin registers a new stream and returns its number.
func (m *Conn) begin(cancelStream context.CancelFunc) uint64 {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.streams++
	m.stream.Store(m.streams)
	m.cancelStream = cancelStream
	return m.streams
}

// end unregisters a stream. At present it also ends trust in the cache.
func (m *Conn) end(id uint64) {
	m.mu.Lock()
	if m.Stream() == id {
		m.stream.Store(0)
		m.cancelStream = nil
	}
	m.mu.Unlock()
	m.cache.Distrust()
}

// stream is one keep-alive stream.
type stream struct {
	m        *Conn
	s        *Session
	conn     dfsv1.Master_KeepAliveClient
	cancel   context.CancelFunc
	id       uint64               // stream number; 0 if the client does not cache
	open     []uint64             // handles to announce
	inUse    []*dfsv1.BehindRight // delegations to announce
	wake     chan struct{}        // signals that an update must be sent at once
	recalls  chan recall          // recalls to process
	late     *time.Timer          // runs while a message is unanswered
	answered func()
	slowly   atomic.Bool // the leader has asked for fewer renewals
	heard    bool        // a reply has arrived; only receive uses it

	mu        sync.Mutex
	number    uint64                      // guarded by mu: of the last message that expects a reply
	sent      map[uint64]boottime.Instant // guarded by mu: send times of unanswered messages
	unlocked  []uint64                    // guarded by mu: lock questions that are ready to be answered
	ended     []*dfsv1.BehindRight        // guarded by mu: delegations to return
	names     names                       // guarded by mu: not reported yet
	flushed   uint64                      // guarded by mu: the latest finished flush, if it is not reported yet
	recalled  uint64                      // guarded by mu: the last recall processed
	confirmed uint64                      // guarded by mu: the last recall confirmed to the leader
	renewals  []renewal                   // guarded by mu: oldest first
}

// renewal is a call of Session.Renew that waits for the reply to a message.
type renewal struct {
	number   uint64
	answered chan<- bool // has room for the one value that it gets
}

// endRenewals wakes the calls that wait for the messages up to number.
func (st *stream) endRenewals(number uint64, answered bool) {
	st.mu.Lock()
	defer st.mu.Unlock()
	for ; len(st.renewals) > 0 && st.renewals[0].number <= number; st.renewals = st.renewals[1:] {
		st.renewals[0].answered <- answered
	}
}

// recall is the leader's request to give up cache leases.
type recall struct {
	number uint64
	inodes []dfs.InodeID
	forget func() // the result of Cache.Recall
}

// names lists the directories whose names a kernel may cache beyond their leases, and those that it
// has been made to forget (docs/design/caching.md).
type names struct{ kept, forgotten []dfs.InodeID }

// moveTo moves both lists into a message.
func (n *names) moveTo(r *dfsv1.KeepAliveRequest) {
	r.Named, r.Unnamed, *n = dfs.Recast[uint64](n.kept), dfs.Recast[uint64](n.forgotten), names{}
}

// recallsWaiting bounds the recalls that wait for external copies to be dropped. At the limit the
// client stops receiving, so that its trust lapses.
const recallsWaiting = 64

// idleAfter is how long after the cache's last use the client keeps renewing its trust.
const idleAfter = 5 * time.Minute

// giveBack returns a delegation to the leader.
func (st *stream) giveBack(r *dfsv1.BehindRight) {
	st.mu.Lock()
	st.ended = append(st.ended, r)
	st.mu.Unlock()
	async.Wake(st.wake)
}

// send sends keep-alive messages until one fails or is unanswered for a third of the TTL.
func (st *stream) send(ctx context.Context) error {
	every := st.s.TTL / 3
	req := &dfsv1.KeepAliveRequest{Session: st.s.ID, OpenInodes: st.open, Cache: st.id, Dirty: st.inUse, SettlesLocks: true, KnowsAcls: true, Flushes: st.id != 0}
	for {
		sentAt := st.m.cfg.Boot.Now()
		st.mu.Lock()
		st.number++
		req.Number, req.Recalled = st.number, st.recalled
		st.sent[st.number], st.confirmed = sentAt, st.recalled
		st.names.moveTo(req)
		st.mu.Unlock()
		if st.m.markWaiting() {
			st.late.Reset(resolver.Silence)
		}
		var err error
		if req.Opened, err = st.m.Handles.toReport(st.id, req.GetNumber()); err != nil { // after st.recalled: no more opens under the leases that it gives up
			return err
		}
		req.Closes, req.Status = st.m.Handles.toClose(st.id, req.GetNumber()), st.m.status(req.GetNumber() == 1)
		if err := st.sendMsg(req); err != nil {
			return err
		}
		req = &dfsv1.KeepAliveRequest{Session: st.s.ID}
		if err := st.waitNext(ctx, every); err != nil {
			return err
		}
		if st.overdue(every) {
			return dfserr.Errorf(dfserr.ErrUnavailable, "the master is not responding to keep-alive messages")
		}
	}
}

// waitNext waits until the next keep-alive message is due. Meanwhile it sends urgent updates.
func (st *stream) waitNext(ctx context.Context, every time.Duration) error {
	since := st.m.cfg.Boot.Now()
	for {
		st.m.idle.Store(st.id != 0) // must precede the check for cache use
		wait, renew := every, dfs.CacheRenew
		if st.slowly.Load() {
			renew = dfs.SlowCacheRenew
		}
		if st.id != 0 && (st.m.Handles.closing() || st.m.cache.UsedSince(since.Add(-idleAfter))) {
			wait = min(wait, renew)
		}
		st.m.idle.Store(st.id != 0 && wait > renew)
		timer := time.NewTimer(st.m.cfg.Boot.Until(since.Add(wait)))
		due, err := false, error(nil)
		select {
		case <-timer.C:
			due = true
		case <-st.m.busy:
			due = st.m.cfg.Boot.Since(since) >= renew
		case answered := <-st.s.renewals:
			st.mu.Lock()
			st.renewals, due = append(st.renewals, renewal{st.number + 1, answered}), true
			st.mu.Unlock()
		case <-st.wake:
			err = st.sendUpdates()
		case <-ctx.Done():
			err = ctx.Err()
		}
		timer.Stop()
		if due || err != nil {
			return err
		}
	}
}

// sendUpdates confirms processed recalls, returns delegations, reports closed inodes, and answers
// the leader's questions about names, locks and flushes.
func (st *stream) sendUpdates() error {
	closed := st.m.Handles.takeClosedInodes()
	st.mu.Lock()
	req := &dfsv1.KeepAliveRequest{
		Session: st.s.ID, Recalled: st.recalled, EndedBehind: st.ended, SettledLocks: st.unlocked, Flushed: st.flushed, ClosedInodes: closed,
	}
	st.names.moveTo(req)
	changed := st.recalled > st.confirmed || st.flushed > 0 || len(st.ended)+len(st.unlocked)+len(req.GetUnnamed())+len(closed) > 0
	st.confirmed, st.ended, st.unlocked, st.flushed = st.recalled, nil, nil, 0
	next := st.number + 1
	st.mu.Unlock()
	if !changed {
		return nil
	}
	var err error
	if req.Opened, err = st.m.Handles.toReport(st.id, next); err != nil {
		return err
	}
	return st.sendMsg(req)
}

// sendMsg sends a message, the first one in parts. A later one that is too large ends the stream,
// and the next stream's first message has its handles. sendMsg ignores io.EOF, because receive
// reports why the stream ended.
func (st *stream) sendMsg(r *dfsv1.KeepAliveRequest) error {
	st.m.Permits.attachOpen(r)
	parts := []*dfsv1.KeepAliveRequest{r}
	if r.GetNumber() == 1 {
		parts = splitAnnouncement(r)
	}
	for _, part := range parts {
		if err := st.conn.Send(part); err != nil && !errors.Is(err, io.EOF) {
			return err
		}
	}
	return nil
}

// overdue reports whether a message has been unanswered for at least limit.
func (st *stream) overdue(limit time.Duration) bool {
	st.mu.Lock()
	defer st.mu.Unlock()
	for _, at := range st.sent {
		if st.m.cfg.Boot.Since(at) >= limit {
			return true
		}
	}
	return false
}

// receive handles replies and the leader's own requests until the stream ends.
func (st *stream) receive(ctx context.Context) error {
	defer st.cancel()
	defer close(st.recalls)
	for {
		r, err := st.conn.Recv()
		if err != nil {
			return err
		}
		switch cache := st.m.cache; {
		case r.GetRecallNumber() != 0 && cache != nil:
			inodes := dfs.Recast[dfs.InodeID](r.GetRecall())
			forget := cache.Recall(inodes)
			select {
			case st.recalls <- recall{r.GetRecallNumber(), inodes, forget}:
			case <-ctx.Done():
				return ctx.Err()
			}
		case len(r.GetForgetNames()) > 0 && cache != nil:
			for _, dir := range r.GetForgetNames() {
				st.m.wg.Go(func() { st.forgetName(dfs.InodeID(dir)) })
			}
		case len(r.GetEndBehind()) > 0 && cache != nil:
			cache.RecallDelegations(r.GetEndBehind())
		case len(r.GetAccesses()) > 0 && cache != nil:
			cache.Accessed(r.GetAccesses())
		case r.GetFlush() != 0:
			st.m.Snapshots.Doubt() // the leader also asks after it has renamed or deleted a snapshot
			st.m.wg.Go(func() { st.flush(ctx, r.GetFlush()) })
		case len(r.GetLockQuestions()) > 0:
			for _, q := range r.GetLockQuestions() {
				st.m.wg.Go(func() { st.answerLocks(ctx, q) })
			}
		default:
			if err := st.answer(r); err != nil {
				return err
			}
		}
	}
}

// answer handles the reply to a message, which also acknowledges all earlier messages.
func (st *stream) answer(r *dfsv1.KeepAliveReply) error {
	st.late.Stop()
	st.m.silentSince.Store(nil)
	st.answered()
	st.s.streamBroken.Store(false)
	st.m.noRestoreUpTo.Raise(r.GetPowerFailedAt()) // a restore would have ended the session
	st.m.learn(r)
	if near := r.GetNearQuota(); len(near) > 0 {
		st.m.holder.NearQuota(dfs.Recast[dfs.InodeID](near))
	}
	st.slowly.Store(r.GetRenewSlowly())
	st.m.witnesses.Store(r.GetWitnesses())
	number := r.GetNumber()
	st.mu.Lock()
	sentAt, ok := st.sent[number]
	for n := range st.sent {
		if n <= number {
			delete(st.sent, n)
		}
	}
	st.mu.Unlock()
	st.m.Handles.acknowledged(number)
	defer st.endRenewals(number, true)
	if !ok {
		return nil
	}
	if ns := r.GetTimeNs(); ns != 0 {
		st.m.Clock.learn(time.Unix(0, ns), st.m.cfg.Boot.Since(sentAt))
	}
	st.s.renewed(livesUntil(sentAt, r.GetTtlMs()))
	if st.id == 0 {
		return nil
	}
	return st.trust(sentAt, r)
}

// trust extends trust in the cache, unless the stream has been dropped.
func (st *stream) trust(sentAt boottime.Instant, r *dfsv1.KeepAliveReply) error {
	st.m.mu.Lock()
	defer st.m.mu.Unlock()
	switch {
	case st.m.Stream() != st.id:
	case !st.heard && r.GetNumber() != 1:
		return dfserr.Errorf(dfserr.ErrUnavailable, "the master did not reply to the first keep-alive message")
	case !st.heard:
		st.heard = true
		st.m.cache.Revoked(r.GetRevoked())
		st.m.cache.Resumed(sentAt, st.inUse, r.GetRefused())
	case !st.m.cache.Trusted(sentAt):
		return dfserr.Errorf(dfserr.ErrUnavailable, "the master's keep-alive reply arrived too late")
	}
	return nil
}

// answerLocks answers a lock question once the client has released the locks of departed owners.
func (st *stream) answerLocks(ctx context.Context, q *dfsv1.LockQuestion) {
	if err := st.m.holder.AwaitUnlocks(ctx, dfs.InodeID(q.GetInode())); ctx.Err() != nil {
		return // the leader asks again on the next stream
	} else if err != nil {
		st.m.cfg.Logger.Warn("cannot confirm the release of locks; the file may still appear locked", "inode", q.GetInode(), "error", err)
	}
	st.mu.Lock()
	st.unlocked = append(st.unlocked, q.GetNumber())
	st.mu.Unlock()
	async.Wake(st.wake)
}

// flush answers the leader, which is about to take a snapshot or has changed one, once the cluster
// has all earlier write-back and no kernel relies on earlier replies about snapshots.
func (st *stream) flush(ctx context.Context, number uint64) {
	if st.m.Snapshots.Used() {
		st.m.holder.ForgetCopies()
	}
	if st.m.holder.Await(ctx, Flushed) != nil {
		return // the leader goes on without an answer
	}
	st.mu.Lock()
	st.flushed = max(st.flushed, number)
	st.mu.Unlock()
	async.Wake(st.wake)
}

// forgetName makes the kernel forget a directory's name, and reports success to the leader. It does
// not queue with recalls, because it may wait for a program that waits for a recall.
func (st *stream) forgetName(dir dfs.InodeID) {
	st.m.cache.ForgetName(dir)
	st.mu.Lock()
	if len(st.m.cache.Named(dir)) == 0 { // under mu, so that a name cached from now on is reported after this
		st.names.forgotten = append(st.names.forgotten, dir)
	}
	st.mu.Unlock()
	async.Wake(st.wake)
}

// processRecalls drops the external copies of recalled inodes and confirms the recalls, in order.
func (st *stream) processRecalls() {
	for r := range st.recalls {
		r.forget()
		named := st.m.cache.Named(r.inodes...)
		st.mu.Lock()
		st.recalled, st.names.kept = r.number, append(st.names.kept, named...)
		st.mu.Unlock()
		async.Wake(st.wake)
	}
}
