package pending

import (
	"context"
	"errors"
	"sync/atomic"
	"time"

	"dfs/client/internal/chunkio"
	"dfs/internal/async"
	"dfs/internal/dfs"
	"dfs/internal/dfserr"
)

// Write-back of chunk data (docs/design/delegations.md): under a file delegation, a write
// returns once it is in flight. After a failure, the client resends it only under a configuration
// that it learned before a moment at which the delegation was confirmed (see MaySend). When the
// leader revokes the delegation of a silent client, it gives the chunks new versions, which fences
// all writes sent under older ones. If the delegation is lost, the file's User is notified.

const (
	// inFlightMax bounds the bytes in flight per client, and fileInFlightMax per file.
	inFlightMax     = 32 * dfs.MiB
	fileInFlightMax = 8 * dfs.MiB
	// wideInFlightMax replaces fileInFlightMax as far as the link needs it. The leader's margin of
	// free space grows by the same factor.
	wideInFlightMax = 3 * fileInFlightMax
	// fullPause is how long write-back is suspended after a chunkserver ran out of space.
	fullPause = 30 * time.Second
	// stallCheck is how long a call waits for other files' writes before it looks for a way around.
	stallCheck = 500 * time.Millisecond
)

// writeSet holds the open files and their writes in flight. Log.mu guards it, except for the atomic
// counter. Its invariants are:
//   - count and bytes are the totals over the writes of all files.
//   - A File stays in files until its last write has ended, so barriers find the writes of closed
//     files too.
//   - Each Write counts as pending in its delegations until Finish.
type writeSet struct {
	*shared
	queue *changeQueue // a write may wait for the change that creates its chunk
	count atomic.Int64

	files   map[dfs.InodeID]*File // open, or with writes in flight
	seq     uint64                // number of the latest Write
	bytes   int64
	changed async.Broadcast // notified when writes end, or delegations are confirmed or lost

	noSpaceUntil time.Time // write-back of chunk data is suspended until then
	freeSpaceAt  time.Time // latest grant of a file delegation, which implies free space
}

// Write is one write-back write in flight. It implements chunkio.Guard.
type Write struct {
	f           *File
	number      uint64
	from, to    int64         // in the file
	delegations []*delegation // the file's; for a Move, at first those that keep the file private
	sparse      bool          // it may leave a hole before it
	awaited     bool          // Accept refused it: its writer waits, and alone gets the error
	closes      bool          // it is no write, but the rest of a close (see Close)
	ending      bool          // Finish has begun
	done        chan struct{}
	err         error // valid once done is closed

	sent atomic.Pointer[chunkio.Pending] // nil until it is sent
}

// AllowWideWindow records that the leader has just reported ample free space.
func (f *File) AllowWideWindow() {
	f.l.mu.Lock()
	defer f.l.mu.Unlock()
	f.ampleUntil = time.Now().Add(freeSpaceTTL)
}

// limitLocked returns how many bytes the file may have in flight on a link that needs window.
func (f *File) limitLocked(window int64) int64 {
	if window <= fileInFlightMax || !time.Now().Before(f.ampleUntil) {
		return fileInFlightMax
	}
	return min(window, wideInFlightMax)
}

// Begin registers a write that is about to be sent, waiting until it fits the in-flight limits.
// window is how many bytes fill the link. Begin returns nil if write-back is not permitted, or if
// other files fill the client's limit while a chunkserver is away. Otherwise the caller must call
// Finish.
func (f *File) Begin(ctx context.Context, from, to, window int64) (*Write, error) {
	l := f.l
	for {
		l.mu.Lock()
		if !l.delegations.usableLocked(f.delegation) || time.Now().Before(l.writes.noSpaceUntil) {
			l.mu.Unlock()
			return nil, nil
		}
		if n := to - from; f.bytes+n <= f.limitLocked(window) && l.writes.bytes+n <= inFlightMax {
			defer l.mu.Unlock()
			return l.writes.addLocked(f, from, to, f.delegation), nil
		}
		wake, forOthers := l.writes.changed.Next(), f.bytes == 0
		l.mu.Unlock()
		if forOthers && l.stalled() {
			return nil, nil
		}
		if _, err := async.WaitFor(ctx, wake, stallCheck); err != nil {
			return nil, err
		}
	}
}

// addLocked registers a write to f under the given delegations.
func (s *writeSet) addLocked(f *File, from, to int64, delegations ...*delegation) *Write {
	s.seq++
	w := &Write{f: f, number: s.seq, from: from, to: to, delegations: delegations, done: make(chan struct{})}
	for _, d := range delegations {
		d.pending++
	}
	if f.inFlight == nil {
		f.inFlight = map[*Write]struct{}{}
	}
	f.inFlight[w] = struct{}{}
	f.saveLocked()
	f.bytes += to - from
	s.bytes += to - from
	s.count.Add(1)
	s.cfg.Masters.WakeIfIdle() // see UsedSince
	return w
}

// Sent records the mutation to hurry when a call waits for the write.
func (w *Write) Sent(p *chunkio.Pending) { w.sent.Store(p) }

// Accept reports whether a sent write may return to the application, which requires that the
// delegation is confirmed now, after the send. If so, Accept extends the cached length. If not, the
// writer must wait for Outcome.
//
// The check in Begin is not enough:
//  1. Begin finds the delegation confirmed, and the process is then paused.
//  2. The leader fences the file, and lets other sessions use it without a recall.
//  3. The process resumes and sends the write. If the write returned now, another session could
//     read the old bytes after it.
func (w *Write) Accept() bool {
	l := w.f.l
	l.mu.Lock()
	defer l.mu.Unlock()
	if w.awaited = !l.delegations.confirmedLocked(w.delegations[0]); w.awaited {
		return false
	}
	size, known := l.cfg.Tree.Accepted(w.f.inode, w.to)
	w.sparse = !known || size < w.from
	return true
}

// MaySend implements chunkio.Guard.
//
// It allows a resend only while the delegation is confirmed. Otherwise:
//  1. A write returns, and the client is cut off before the replicas have it.
//  2. The leader fences the file with new chunk versions, and another session writes the same
//     range.
//  3. The client reconnects, learns the new version, and overwrites the newer bytes with its old
//     ones.
func (w *Write) MaySend() (wake <-chan struct{}, err error) {
	l := w.f.l
	l.mu.Lock()
	defer l.mu.Unlock()
	switch d := w.delegations[0]; {
	case d.state == lost:
		return nil, errLost(d.inode)
	case l.delegations.confirmedLocked(d):
		return nil, nil
	}
	return l.writes.changed.Next(), dfserr.Errorf(dfserr.ErrBusy, "inode %d: the write delegation is unconfirmed", w.f.inode)
}

// awaitConfirmed waits until MaySend allows the write, or never will.
func (w *Write) awaitConfirmed(ctx context.Context) error {
	for {
		wake, err := w.MaySend()
		if wake == nil {
			return err
		}
		select {
		case <-wake:
		case <-ctx.Done():
			return w.f.l.cfg.Masters.GaveUp(ctx.Err(), err)
		}
	}
}

// Finish ends a write with its result.
//
// It reports a loss to the User before it wakes the waiters. In the other order:
//  1. A close waits for a write, which fails.
//  2. The close wakes, finds no error on its handle, and succeeds.
//  3. The error arrives when no handle is left to report it.
func (w *Write) Finish(err error) {
	f, l := w.f, w.f.l
	l.mu.Lock()
	w.ending = true
	lost := err != nil && !w.awaited
	l.mu.Unlock()
	if lost { // before a waiting call proceeds
		f.loseBytes(err)
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	if errors.Is(err, dfserr.ErrNoSpace) {
		l.writes.noSpaceUntil = time.Now().Add(fullPause)
	}
	delete(f.inFlight, w)
	f.saveLocked()
	f.bytes -= w.to - w.from
	l.writes.bytes -= w.to - w.from
	l.writes.count.Add(-1)
	w.err = err
	close(w.done)
	l.delegations.releaseLocked(w.delegations...)
	f.dropIdleLocked()
	l.writes.changed.Notify()
}

// loseBytes drops what the caches have of a file whose write-back has failed, and tells its user.
func (f *File) loseBytes(err error) {
	f.l.cfg.Tree.Drop(f.inode)
	f.l.cfg.Copies.Forget(f.inode)
	f.User.Lost(err)
}

// Outcome waits for the write to end, and returns its result.
func (w *Write) Outcome(ctx context.Context) error {
	select {
	case <-w.done:
		return w.err
	case <-ctx.Done():
		return ctx.Err()
	}
}

// Order waits for the earlier writes in flight that overlap the range of a new mutation. own is the
// mutation's Write, or nil if it does not use write-back.
func (f *File) Order(ctx context.Context, from, to int64, own *Write) error {
	if f.l.writes.count.Load() == 0 {
		return nil
	}
	var before []*Write
	f.l.mu.Lock()
	for w := range f.inFlight {
		if (own == nil || w.number < own.number) && w.from < to && from < w.to {
			before = append(before, w)
		}
	}
	f.l.mu.Unlock()
	return f.l.writes.await(ctx, before)
}

// InFlight reports whether the file has writes in flight. With sparse, only those count that may
// leave holes.
func (f *File) InFlight(sparse bool) bool {
	if f.l.writes.count.Load() == 0 {
		return false
	}
	f.l.mu.Lock()
	defer f.l.mu.Unlock()
	for w := range f.inFlight {
		if !w.closes && (w.sparse || !sparse) {
			return true
		}
	}
	return false
}

// of returns the writes in flight of the given files, or of all files if none is given.
func (s *writeSet) of(inodes []dfs.InodeID) (list []*Write) {
	s.mu.Lock()
	defer s.mu.Unlock()
	add := func(f *File) {
		if f != nil {
			for w := range f.inFlight {
				list = append(list, w)
			}
		}
	}
	for _, inode := range inodes {
		add(s.files[inode])
	}
	if len(inodes) == 0 {
		for _, f := range s.files {
			add(f)
		}
	}
	return list
}

// hurry sends writes that are being held back for batching.
func hurry(list []*Write) {
	for _, w := range list {
		if p := w.sent.Load(); p != nil {
			p.Hurry()
		}
	}
}

// await waits until the given writes have ended.
func (s *writeSet) await(ctx context.Context, list []*Write) error {
	if len(list) == 0 {
		return nil
	}
	s.queue.sendNow() // an uncommitted change may create their chunk
	hurry(list)
	if !s.hurryWitnessed(list) {
		return awaitDone(ctx, list)
	}
	ctx, cancel := s.cfg.Tasks.Op(ctx) // Other writes have timeouts of their own.
	defer cancel()
	if err := awaitDone(ctx, list); err != nil {
		return s.cfg.Masters.GaveUp(err, dfserr.Errorf(dfserr.ErrUnavailable, "a closed file has reached neither its chunk nor a master yet"))
	}
	return nil
}

// hurryWitnessed hurries the witnessed closes of the files of some writes, and reports whether
// there are any.
func (s *writeSet) hurryWitnessed(list []*Write) (found bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, w := range list {
		if w.f.closing != nil {
			s.queue.hurryLocked(w.f)
			found = true
		}
	}
	return found
}

// awaitDone is writeSet.await without hurrying them.
func awaitDone(ctx context.Context, list []*Write) error {
	for _, w := range list {
		select {
		case <-w.done:
		case <-ctx.Done():
			return ctx.Err()
		}
	}
	return nil
}
