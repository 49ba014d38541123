package pending

import (
	"context"
	"errors"
	"sync/atomic"
	"time"

	"dfs/client/chunkio"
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
)

// Write is one write-back write in flight. It implements chunkio.Guard.
type Write struct {
	f           *File
	number      uint64
	from, to    int64         // in the file
	delegations []*delegation // the file's; for a Move, at first those that keep the file private
	sparse      bool          // it may leave a hole before it
	awaited     bool          // Accept refused it: its writer waits, and alone gets the error
	closes      bool          // it is no write, but the rest of a close (see Close)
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
// window is how many bytes fill the link. Begin returns nil if write-back is not permitted.
// Otherwise the caller must call Finish.
func (f *File) Begin(ctx context.Context, from, to, window int64) (*Write, error) {
	l := f.l
	for {
		l.mu.Lock()
		if !l.usableLocked(f.delegation) || time.Now().Before(l.noSpaceUntil) {
			l.mu.Unlock()
			return nil, nil
		}
		if n := to - from; f.bytes+n <= f.limitLocked(window) && l.bytes+n <= inFlightMax {
			defer l.mu.Unlock()
			return f.beginWriteLocked(from, to, f.delegation), nil
		}
		wake := l.changed
		l.mu.Unlock()
		select {
		case <-wake:
		case <-ctx.Done():
			return nil, ctx.Err()
		}
	}
}

func (f *File) beginWriteLocked(from, to int64, delegations ...*delegation) *Write {
	l := f.l
	l.writeSeq++
	w := &Write{f: f, number: l.writeSeq, from: from, to: to, delegations: delegations, done: make(chan struct{})}
	for _, d := range delegations {
		d.pending++
	}
	if f.inFlight == nil {
		f.inFlight = map[*Write]struct{}{}
	}
	f.inFlight[w] = struct{}{}
	f.bytes += to - from
	l.bytes += to - from
	l.inFlight.Add(1)
	l.cfg.Masters.WakeIfIdle() // see UsedSince
	return w
}

// Sent records the mutation to hurry when a call waits for the write.
func (w *Write) Sent(p *chunkio.Pending) { w.sent.Store(p) }

// Accept reports whether a sent write may return to the application, which requires that the
// delegation is confirmed now, after the send. If so, Accept extends the cached length. If not, the
// writer must wait for Outcome.
func (w *Write) Accept() bool {
	l := w.f.l
	l.mu.Lock()
	defer l.mu.Unlock()
	if w.awaited = !l.confirmedLocked(w.delegations[0]); w.awaited {
		return false
	}
	size, known := l.cfg.Tree.Accepted(w.f.inode, w.to)
	w.sparse = !known || size < w.from
	return true
}

// MaySend implements chunkio.Guard.
func (w *Write) MaySend() (wake <-chan struct{}, err error) {
	l := w.f.l
	l.mu.Lock()
	defer l.mu.Unlock()
	switch d := w.delegations[0]; {
	case d.state == lost:
		return nil, errLost(d.inode)
	case l.confirmedLocked(d):
		return nil, nil
	}
	return l.changed, dfserr.Errorf(dfserr.ErrBusy, "inode %d: the write delegation is unconfirmed", w.f.inode)
}

// Finish ends a write with its result.
func (w *Write) Finish(err error) {
	f, l := w.f, w.f.l
	if err != nil && !w.awaited { // before a waiting call proceeds
		l.cfg.Tree.Drop(f.inode)
		l.cfg.Copies.Forget(f.inode)
		f.User.Lost(err)
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	if errors.Is(err, dfserr.ErrNoSpace) {
		l.noSpaceUntil = time.Now().Add(fullPause)
	}
	delete(f.inFlight, w)
	f.bytes -= w.to - w.from
	l.bytes -= w.to - w.from
	l.inFlight.Add(-1)
	w.err = err
	close(w.done)
	l.releaseLocked(w.delegations...)
	f.dropIdleLocked()
	l.broadcastLocked()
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
	if f.l.inFlight.Load() == 0 {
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
	return f.l.awaitWrites(ctx, before)
}

// InFlight reports whether the file has writes in flight. With sparse, only those count that may
// leave holes.
func (f *File) InFlight(sparse bool) bool {
	if f.l.inFlight.Load() == 0 {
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

// writesOf returns the writes in flight of the given files, or of all files if none is given.
func (l *Log) writesOf(inodes []dfs.InodeID) (list []*Write) {
	l.mu.Lock()
	defer l.mu.Unlock()
	add := func(f *File) {
		if f != nil {
			for w := range f.inFlight {
				list = append(list, w)
			}
		}
	}
	for _, inode := range inodes {
		add(l.files[inode])
	}
	if len(inodes) == 0 {
		for _, f := range l.files {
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

// awaitWrites waits until the given writes have ended.
func (l *Log) awaitWrites(ctx context.Context, list []*Write) error {
	if len(list) > 0 {
		l.Hurry() // an uncommitted change may create their chunk
	}
	hurry(list)
	return awaitDone(ctx, list)
}

// awaitDone is awaitWrites without hurrying them.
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
