package chunkio

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"google.golang.org/grpc/mem"

	"dfs/internal/async"
	"dfs/internal/dfs"
	"dfs/internal/dfserr"
	dfsv1 "dfs/proto/dfs/v1"
)

// Mutation is one change of a chunk. Start takes over Data's references.
type Mutation struct {
	Kind dfsv1.MutationKind
	Off  int64           // in the chunk; of a TRUNCATE the new length; unused by APPEND
	Len  int64           // bytes of Data, or of the range that ZERO clears
	Data mem.BufferSlice // WRITE and APPEND: at most dfs.FrameSize bytes
	// CRCs has one checksum per piece of Data, split at the chunk's block boundaries (WRITE). CRC
	// covers all of Data (APPEND).
	CRCs []uint32
	CRC  uint32
	// MinOff is the least offset an APPEND may choose.
	MinOff int64
	// MinOffVersion, if not 0, is the last version for which MinOff holds. A later one may come
	// from a truncation, and its primary has just asked the leader where the file ends.
	MinOffVersion dfs.Version
	// OnlyVersion, if not 0, is the only version under which the mutation may take effect. Under
	// another it fails with ErrStaleVersion, although an earlier attempt may have succeeded.
	OnlyVersion dfs.Version
	// Sync asks that the mutation be put on stable storage on every replica before it is
	// acknowledged. Result.Synced tells whether it was.
	Sync bool
	// Gather says that no caller waits for the mutation yet, so it may be held back for a few
	// milliseconds for batching. Pending.Hurry sends it at once.
	Gather bool
	// Awaited says that the caller will wait for the mutation, and sends at most OverlapBytes until
	// then. The Writer may then spend CPU time to lower its latency (pieces.go).
	Awaited bool
	// Guard, if set, is consulted before every attempt, including the first. Pending.Guard sets a
	// guard after the start.
	Guard Guard
	// Follows, if set, is consulted before Guard, and nothing replaces it.
	Follows EarlierWrites
	// Done, if set, is called once with the outcome of a started mutation, before any waiter is
	// woken, and even if there is none. It must not block.
	Done func(Result, error)
	// OnAbandon, if set, is called when a waiter gives up, before its Wait returns. It must not
	// block.
	OnAbandon func()
}

// Result is an acknowledgement: every replica of the configuration has the mutation.
type Result struct {
	Off         int64 // where the data went, in the chunk
	ChunkLength int64 // committed, after the mutation
	Version     dfs.Version
	Seq         dfs.Seq
	Counted     bool  // Holes is valid; false for the acknowledgement of a duplicate
	Holes       int64 // hole bytes below ChunkLength, after the mutation
	Synced      bool  // it is on stable storage on every replica, with everything before it
	Ack         Ack
}

// Ack identifies an acknowledged mutation, so that a primary can tell whether its log still has it.
type Ack struct {
	Writer, Request uint64
	Version         dfs.Version
	Seq             dfs.Seq
}

// Writer sends mutations of one chunk. Safe for concurrent use. A Writer holds no resources while
// nothing is outstanding.
type Writer struct {
	x *IO

	ackedAt atomic.Int64 // Unix nanoseconds, of the last acknowledgement

	mu         sync.Mutex
	loc        Location        // guarded by mu
	id         uint64          // guarded by mu: changes only while queue is empty (writerid.go)
	next       uint64          // guarded by mu: the next request number; 0 before the first request
	queue      []*Pending      // guarded by mu: outstanding, by request number
	bytes      int64           // guarded by mu: payload of queue
	changed    async.Broadcast // guarded by mu: notified when queue shrinks
	retry      []*Pending      // guarded by mu: those of queue that must be sent again
	recovering bool            // guarded by mu: recover is running
	unsynced   unsynced        // guarded by mu
	// wide selects the stream, and is guarded by mu. It changes only while queue is empty, because
	// unsynced relies on the order of a server's acknowledgements.
	wide bool
}

// Pending is a mutation that has been started.
type Pending struct {
	w           *Writer
	m           Mutation
	writer      uint64
	request     uint64
	startedAt   time.Time
	ackedBefore int64 // uplink.acked at startedAt
	done        chan struct{}
	res         Result // valid once done is closed
	err         error  // likewise

	// The rest is guarded by w.mu.
	deadline  time.Time
	extended  bool // see allowRedirectLocked
	finished  bool
	abandoned bool // the waiter has given up, so it is not retried
	version   dfs.Version
	first     dfs.Version // the version with which an append was first sent, or 0
	failure   error       // of the last attempt
	culprit   dfs.ServerID
	attempts  int
	unchecked uint64  // the next attempt's WriteHeader.unchecked_from
	guard     Guard   // may be nil
	stream    *stream // of the last attempt, or nil
}

// NewWriter returns a Writer for the chunk at l, which must have been located for writing.
func (x *IO) NewWriter(l Location) *Writer {
	return &Writer{x: x, id: x.writerID.id, loc: l}
}

// Location returns the configuration that the Writer uses now.
func (w *Writer) Location() Location {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.loc
}

// Idle reports whether nothing is outstanding.
func (w *Writer) Idle() bool {
	w.mu.Lock()
	defer w.mu.Unlock()
	return len(w.queue) == 0
}

// Drain waits for the outcomes of the mutations that are outstanding now, whatever they are.
func (w *Writer) Drain(ctx context.Context) error {
	w.mu.Lock()
	outstanding, chunk := slices.Clone(w.queue), w.loc.Chunk
	w.mu.Unlock()
	for _, p := range outstanding {
		p.Hurry()
		select {
		case <-p.done:
		case <-ctx.Done():
			return dfserr.Errorf(ctx.Err(), "write to chunk %s", chunk)
		}
	}
	return nil
}

// Do is Start and Wait.
func (w *Writer) Do(ctx context.Context, m Mutation) (Result, error) {
	p, err := w.Start(ctx, m)
	if err != nil {
		return Result{}, err
	}
	return p.Wait(ctx)
}

// Start sends a mutation once it fits the window, nothing outstanding overlaps it, and its Guard
// allows it. ctx bounds that wait, and OpTimeout bounds the wait for the Guard. The mutation is
// then retried until it is acknowledged, is refused or times out, whether or not a caller waits.
// Data is freed at that point, or when Start fails.
func (w *Writer) Start(ctx context.Context, m Mutation) (*Pending, error) {
	var heldAt time.Time // when the Guard first held the mutation back
	var unchecked uint64
	w.x.written.Add(int64(m.Data.Len()))
	w.mu.Lock()
	for {
		changed, chunk := w.changed.Next(), w.loc.Chunk
		var kept *stream // may be holding back the mutations that block this one
		var poll <-chan time.Time
		if w.canSendLocked(&m) {
			from, wake, err := w.maySend(&m, m.Guard)
			if err == nil {
				unchecked = from
				break
			}
			if heldAt.IsZero() {
				heldAt = time.Now()
			}
			if !errors.Is(err, dfserr.ErrBusy) || time.Since(heldAt) > w.x.cfg.OpTimeout {
				w.mu.Unlock()
				m.Data.Free()
				return nil, finalRefusal(err)
			}
			changed, poll = wake, time.After(guardPoll)
		} else {
			kept = w.queue[len(w.queue)-1].stream
		}
		w.mu.Unlock()
		if kept != nil {
			kept.hurry()
		}
		select {
		case <-changed:
		case <-poll:
		case <-ctx.Done():
			m.Data.Free()
			return nil, dfserr.Errorf(ctx.Err(), "write to chunk %s", chunk)
		case <-w.x.ctx.Done():
			m.Data.Free()
			return nil, dfserr.Errorf(dfserr.ErrClosed, "write to chunk %s: client", chunk)
		}
		w.mu.Lock()
	}
	if len(w.queue) == 0 {
		w.wide = w.wantsWideLocked(&m)
		w.beginRequestsLocked()
	}
	now := time.Now()
	p := &Pending{
		w: w, m: m, guard: m.Guard, unchecked: unchecked, writer: w.id, request: w.next, done: make(chan struct{}),
		startedAt: now, ackedBefore: w.x.uplink.acked.Load(), deadline: now.Add(w.x.cfg.OpTimeout),
	}
	w.next++
	w.queue = append(w.queue, p)
	w.bytes += int64(m.Data.Len())
	w.x.uplink.outstanding.Add(int64(m.Data.Len()))
	if w.recovering {
		w.retry = append(w.retry, p)
		w.mu.Unlock()
		return p, nil
	}
	st := w.sendLocked(p)
	w.mu.Unlock()
	if st != nil {
		st.pump()
	}
	return p, nil
}

// canSendLocked reports whether m fits the window and overlaps nothing outstanding.
func (w *Writer) canSendLocked(m *Mutation) bool {
	if len(w.queue) == 0 {
		return true
	}
	if w.next-w.queue[0].request >= windowRequests || !w.fitsLocked(m) {
		return false
	}
	for _, p := range w.queue {
		if overlaps(m, &p.m) {
			return false
		}
	}
	return true
}

// overlaps reports whether the order of two mutations matters. Concurrent appends may take effect
// in any order. Otherwise, an append or a truncation overlaps everything.
func overlaps(a, b *Mutation) bool {
	const everywhere = 1 << 62
	span := func(m *Mutation) (from, to int64) {
		switch m.Kind {
		case dfsv1.MutationKind_APPEND, dfsv1.MutationKind_TRUNCATE:
			return 0, everywhere
		}
		return m.Off, m.Off + m.Len
	}
	if a.Kind == dfsv1.MutationKind_APPEND && b.Kind == dfsv1.MutationKind_APPEND {
		return false
	}
	aFrom, aTo := span(a)
	bFrom, bTo := span(b)
	return aFrom < bTo && bFrom < aTo
}

// Wait returns the outcome. If ctx ends first, the outcome is unknown: the mutation is not retried,
// but may still take effect. The Writer still orders later overlapping mutations after it.
func (p *Pending) Wait(ctx context.Context) (Result, error) {
	select {
	case <-p.done:
		return p.res, p.err
	default:
	}
	select {
	case <-p.done:
		return p.res, p.err
	case <-ctx.Done():
		p.w.mu.Lock()
		defer p.w.mu.Unlock()
		p.abandoned = true
		if p.m.OnAbandon != nil {
			p.m.OnAbandon()
		}
		if p.failure != nil {
			return Result{}, dfserr.Errorf(ctx.Err(), "write to chunk %s, tried %d times: %v", p.w.loc.Chunk, p.attempts, p.failure)
		}
		return Result{}, dfserr.Errorf(ctx.Err(), "write to chunk %s", p.w.loc.Chunk)
	}
}

// Guard sets the guard to consult before the mutation is resent. g may be nil.
func (p *Pending) Guard(g Guard) {
	p.w.mu.Lock()
	defer p.w.mu.Unlock()
	p.guard = g
}

// Hurry sends the mutation now if it is being held back (see Mutation.Gather).
func (p *Pending) Hurry() {
	p.w.mu.Lock()
	st := p.stream
	p.w.mu.Unlock()
	if st != nil {
		st.hurry()
	}
}

// Done is closed when the outcome is known.
func (p *Pending) Done() <-chan struct{} { return p.done }

// finishLocked completes a mutation with its outcome.
func (w *Writer) finishLocked(p *Pending, res Result, err error) {
	if p.finished {
		return
	}
	p.finished = true
	p.res, p.err = res, err
	if p.m.Done != nil {
		p.m.Done(res, err)
	}
	w.bytes -= int64(p.m.Data.Len())
	w.x.uplink.outstanding.Add(-int64(p.m.Data.Len()))
	p.m.Data.Free()
	p.m.Data, p.m.CRCs = nil, nil
	if i := slices.Index(w.queue, p); i >= 0 {
		w.queue = slices.Delete(w.queue, i, i+1)
	}
	if len(w.queue) == 0 {
		w.endRequestsLocked()
	}
	w.changed.Notify()
	close(p.done)
}

// sendLocked queues p on the primary's stream and returns the stream, which the caller must pump
// after releasing w.mu. It returns nil if p has failed.
func (w *Writer) sendLocked(p *Pending) *stream {
	p.version = w.loc.Version
	p.attempts++
	if only := p.m.OnlyVersion; only != 0 && p.version != only {
		err := dfserr.Errorf(dfserr.ErrStaleVersion, "write to chunk %s version %d, which has version %d", w.loc.Chunk, only, p.version)
		w.finishLocked(p, Result{}, err)
		return nil
	}
	if w.loc.Coded() { // locating it for writing makes the leader decode it
		w.failLocked(p, p.version, dfserr.Errorf(dfserr.ErrNotPrimary, "chunk %s is erasure-coded", w.loc.Chunk), 0)
		return nil
	}
	r, ok := w.loc.primary()
	if !ok {
		w.failLocked(p, p.version, dfserr.Errorf(dfserr.ErrNoReplica, "chunk %s has no primary", w.loc.Chunk), 0)
		return nil
	}
	h := &dfsv1.WriteHeader{
		Chunk: uint64(w.loc.Chunk), Version: uint64(p.version), Kind: p.m.Kind, Offset: p.m.Off, Length: p.m.Len,
		Writer: p.writer, Request: p.request, Crcs: p.m.CRCs, AppendCrc: p.m.CRC, MinOffset: p.m.MinOff,
		Sync: p.m.Sync, Permit: []byte(r.Permit), FirstVersion: uint64(p.first), UncheckedFrom: p.unchecked,
	}
	if p.m.MinOffVersion != 0 && p.version > p.m.MinOffVersion {
		h.MinOffset = 0
	}
	if p.first == 0 && p.m.Kind == dfsv1.MutationKind_APPEND {
		p.first = p.version
	}
	p.m.Data.Ref() // the stream's reference, until it has sent the data
	to := peer{server: r.Server, addr: r.Addr, wide: w.wide}
	if !w.wide {
		to.lane = w.x.pool.LaneOf(w.loc.Chunk)
	}
	st := w.x.send(to, &sending{
		p: p, header: h, data: p.m.Data, version: p.version, gather: p.m.Gather && p.attempts == 1, overlap: w.overlapsHopsLocked(p),
	})
	p.stream = st
	if st == nil {
		p.m.Data.Free()
		w.finishLocked(p, Result{}, dfserr.Errorf(dfserr.ErrClosed, "write to chunk %s: client", w.loc.Chunk))
	}
	return st
}

// acked handles the acknowledgement of an attempt.
func (w *Writer) acked(s *sending, ack *dfsv1.WriteAck, from *server) {
	w.x.cfg.PowerFailedAt(ack.GetPowerFailedAt())
	w.mu.Lock()
	defer w.mu.Unlock()
	if err := dfserr.FromReason(ack.GetErrorReason(), ack.GetErrorText()); err != nil {
		s.p.allowRedirectLocked(err)
		w.failLocked(s.p, s.version, err, dfs.ServerID(ack.GetFailedServer()))
		return
	}
	w.measureLocked(s.p, from)
	w.unsynced.record(acked{s.p.writer, s.p.request, dfs.Seq(ack.GetSeq()), s.version, ack.GetActivation(), dfs.Seq(ack.GetBeganSeq())}, ack.GetOffset())
	w.finishLocked(s.p, Result{
		Off: ack.GetOffset(), ChunkLength: ack.GetChunkLength(), Version: s.version,
		Seq: dfs.Seq(ack.GetSeq()), Counted: ack.GetCounted(), Holes: ack.GetHoles(),
		Synced: ack.GetSynced(), Ack: Ack{s.p.writer, s.p.request, s.version, dfs.Seq(ack.GetSeq())},
	}, nil)
}

// broke handles an attempt that will never be acknowledged.
func (w *Writer) broke(s *sending, err error) {
	w.mu.Lock()
	defer w.mu.Unlock()
	s.p.allowRedirectLocked(err)
	w.failLocked(s.p, s.version, err, 0)
}

// corruptAttempts bounds the attempts of a mutation whose data is corrupted in transit.
const corruptAttempts = 4

// failLocked handles a failed attempt: it either fails the mutation or schedules a retry.
func (w *Writer) failLocked(p *Pending, version dfs.Version, err error, culprit dfs.ServerID) {
	if p.finished {
		return
	}
	final := dfserr.ClassOf(err) == dfserr.GiveUp && !errors.Is(err, dfserr.ErrNotExist) &&
		!errors.Is(err, dfserr.ErrNoAccess) && !errors.Is(err, context.Canceled) &&
		!errors.Is(err, context.DeadlineExceeded)
	switch {
	case final, errors.Is(err, dfserr.ErrChunkFull), errors.Is(err, dfserr.ErrNotTail), p.abandoned,
		errors.Is(err, dfserr.ErrCorrupt) && culprit == 0 && p.attempts >= corruptAttempts:
		w.finishLocked(p, Result{Version: version}, err)
		return
	case w.x.ctx.Err() != nil:
		w.finishLocked(p, Result{}, dfserr.Errorf(dfserr.ErrClosed, "write to chunk %s: client", w.loc.Chunk))
		return
	case time.Now().After(p.deadline):
		w.finishLocked(p, Result{}, &gaveUpError{p.w.loc.Chunk, p.attempts, err})
		return
	}
	p.failure, p.culprit = err, culprit
	w.retry = append(w.retry, p)
	if w.recovering {
		return
	}
	w.recovering = true
	if !w.x.start(w.recover) {
		w.recovering = false
		w.finishLocked(p, Result{}, dfserr.Errorf(dfserr.ErrClosed, "write to chunk %s: client", w.loc.Chunk))
	}
}

// recover finds a working configuration and resends the failed mutations. A later failure starts
// another recovery.
func (w *Writer) recover() {
	w.x.retrying.Add(1)
	defer w.x.retrying.Add(-1)
	for {
		w.mu.Lock()
		batch := w.retry
		w.retry = nil
		if len(batch) == 0 {
			w.recovering = false
			w.mu.Unlock()
			return
		}
		slices.SortFunc(batch, func(a, b *Pending) int { return cmp.Compare(a.request, b.request) })
		old := w.loc
		failed, attempts := worst(batch, old.Version)
		w.mu.Unlock()

		next, err := old, error(nil)
		if failed != nil {
			next, err = w.relocate(old, failed)
		}
		if err == nil && next.Version == old.Version && attempts > 0 {
			p := newBackoff()
			p.Skip(attempts - 1)
			_ = p.Wait(w.x.ctx) // if the IO is closed, failLocked handles that
		}
		w.mu.Lock()
		if err == nil && next.Version >= w.loc.Version { // the same version may come with new permits
			w.loc = next
			w.leaveFormerPrimaryLocked(next)
		}
		var st *stream // all go to the same primary
		var held []*Pending
		var wake <-chan struct{}
		for _, q := range batch {
			var refused error
			if !q.finished && err == nil {
				q.unchecked, wake, refused = w.maySend(&q.m, q.guard)
			}
			switch {
			case q.finished:
			case err != nil:
				w.finishLocked(q, Result{}, err)
			case q.failure != nil && (w.x.ctx.Err() != nil || q.abandoned || time.Now().After(q.deadline)):
				w.failLocked(q, q.version, q.failure, 0)
			case q.abandoned: // it was never sent, and a fence that has counted it would not stop it
				w.finishLocked(q, Result{}, context.Canceled)
			case errors.Is(refused, dfserr.ErrBusy) && !time.Now().After(q.deadline):
				held = append(held, q)
			case refused != nil:
				w.finishLocked(q, Result{}, finalRefusal(refused))
			default:
				if sent := w.sendLocked(q); sent != nil {
					st = sent // changes only if the previous stream died
				}
			}
		}
		w.retry = append(w.retry, held...)
		w.mu.Unlock()
		if st != nil {
			st.pump()
		}
		if len(held) > 0 {
			w.await(wake)
		}
	}
}

// worst picks the failure to act on: one under the current version, preferably one that names a
// server. It also returns the highest attempt count among the failed mutations.
func worst(batch []*Pending, version dfs.Version) (*Pending, int) {
	var pick *Pending
	attempts := 0
	for _, q := range batch {
		if q.failure == nil {
			continue
		}
		attempts = max(attempts, q.attempts)
		if q.version == version && (pick == nil || (pick.culprit == 0 && q.culprit != 0)) {
			pick = q
		}
	}
	return pick, attempts
}

// relocate returns the configuration to retry with.
func (w *Writer) relocate(old Location, q *Pending) (Location, error) {
	w.mu.Lock()
	culprit, failure := q.culprit, q.failure
	w.mu.Unlock()
	ctx, cancel := context.WithTimeout(w.x.ctx, w.x.cfg.OpTimeout)
	defer cancel()
	next, err := w.x.renew(ctx, old, culprit, failure)
	if err == nil && next.Lost {
		err = next.lostError()
	}
	return next, err
}

// gaveUpError reports that a mutation has timed out.
type gaveUpError struct {
	chunk    dfs.ChunkID
	attempts int
	last     error
}

func (e *gaveUpError) Error() string {
	return fmt.Sprintf("write to chunk %s: gave up after %d attempts: %v", e.chunk, e.attempts, e.last)
}

// Unwrap maps an attempt's timeout or cancellation to ErrUnavailable, so that callers do not
// mistake it for the end of their own context.
func (e *gaveUpError) Unwrap() error {
	if isLost(e.last) {
		return dfserr.ErrUnavailable
	}
	return e.last
}
