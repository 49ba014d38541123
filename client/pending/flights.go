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
	// flightsMax bounds the bytes in flight per client, and fileFlightsMax per file.
	flightsMax     = 32 * dfs.MiB
	fileFlightsMax = 8 * dfs.MiB
	// wideFlightsMax replaces fileFlightsMax as far as the link needs it. The leader's margin of
	// free space grows by the same factor.
	wideFlightsMax = 3 * fileFlightsMax
	// fullPause is how long write-back is suspended after a chunkserver ran out of space.
	fullPause = 30 * time.Second
)

// Flight is one write-back write in flight. It implements chunkio.Guard.
type Flight struct {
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
	if window <= fileFlightsMax || !time.Now().Before(f.ampleUntil) {
		return fileFlightsMax
	}
	return min(window, wideFlightsMax)
}

// Begin registers a write that is about to be sent, waiting until it fits the in-flight limits.
// window is how many bytes fill the link. Begin returns nil if write-back is not permitted.
// Otherwise the caller must call Finish.
func (f *File) Begin(ctx context.Context, from, to, window int64) (*Flight, error) {
	l := f.l
	for {
		l.mu.Lock()
		if !l.usableLocked(f.delegation) || time.Now().Before(l.noSpaceUntil) {
			l.mu.Unlock()
			return nil, nil
		}
		if n := to - from; f.bytes+n <= f.limitLocked(window) && l.bytes+n <= flightsMax {
			defer l.mu.Unlock()
			return f.flightLocked(from, to, f.delegation), nil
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

func (f *File) flightLocked(from, to int64, delegations ...*delegation) *Flight {
	l := f.l
	l.flightSeq++
	fl := &Flight{f: f, number: l.flightSeq, from: from, to: to, delegations: delegations, done: make(chan struct{})}
	for _, r := range delegations {
		r.pending++
	}
	if f.flights == nil {
		f.flights = map[*Flight]struct{}{}
	}
	f.flights[fl] = struct{}{}
	f.bytes += to - from
	l.bytes += to - from
	l.flights.Add(1)
	l.cfg.Masters.WakeIfIdle() // see UsedSince
	return fl
}

// Sent records the mutation to hurry when a call waits for the write.
func (fl *Flight) Sent(p *chunkio.Pending) { fl.sent.Store(p) }

// Accept reports whether a sent write may return to the application, which requires that the
// delegation is confirmed now, after the send. If so, Accept extends the cached length. If not, the
// writer must wait for Outcome.
func (fl *Flight) Accept() bool {
	l := fl.f.l
	l.mu.Lock()
	defer l.mu.Unlock()
	if fl.awaited = !l.confirmedLocked(fl.delegations[0]); fl.awaited {
		return false
	}
	size, known := l.cfg.Tree.Accepted(fl.f.inode, fl.to)
	fl.sparse = !known || size < fl.from
	return true
}

// MaySend implements chunkio.Guard.
func (fl *Flight) MaySend() (wake <-chan struct{}, err error) {
	l := fl.f.l
	l.mu.Lock()
	defer l.mu.Unlock()
	switch r := fl.delegations[0]; {
	case r.state == lost:
		return nil, errLost(r.inode)
	case l.confirmedLocked(r):
		return nil, nil
	}
	return l.changed, dfserr.Errorf(dfserr.ErrBusy, "inode %d: the write delegation is unconfirmed", fl.f.inode)
}

// Finish ends a flight with its result.
func (fl *Flight) Finish(err error) {
	f, l := fl.f, fl.f.l
	if err != nil && !fl.awaited { // before a waiting call proceeds
		l.cfg.Tree.Drop(f.inode)
		l.cfg.Copies.Forget(f.inode)
		f.User.Lost(err)
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	if errors.Is(err, dfserr.ErrNoSpace) {
		l.noSpaceUntil = time.Now().Add(fullPause)
	}
	delete(f.flights, fl)
	f.bytes -= fl.to - fl.from
	l.bytes -= fl.to - fl.from
	l.flights.Add(-1)
	fl.err = err
	close(fl.done)
	l.releaseLocked(fl.delegations...)
	f.dropIdleLocked()
	l.broadcastLocked()
}

// Outcome waits for the flight to end, and returns its result.
func (fl *Flight) Outcome(ctx context.Context) error {
	select {
	case <-fl.done:
		return fl.err
	case <-ctx.Done():
		return ctx.Err()
	}
}

// Order waits for the earlier flights that overlap the range of a new mutation. own is the
// mutation's flight, or nil if it does not use write-back.
func (f *File) Order(ctx context.Context, from, to int64, own *Flight) error {
	if f.l.flights.Load() == 0 {
		return nil
	}
	var before []*Flight
	f.l.mu.Lock()
	for fl := range f.flights {
		if (own == nil || fl.number < own.number) && fl.from < to && from < fl.to {
			before = append(before, fl)
		}
	}
	f.l.mu.Unlock()
	return f.l.awaitFlights(ctx, before)
}

// InFlight reports whether the file has writes in flight. With sparse, only those count that may
// leave holes.
func (f *File) InFlight(sparse bool) bool {
	if f.l.flights.Load() == 0 {
		return false
	}
	f.l.mu.Lock()
	defer f.l.mu.Unlock()
	for fl := range f.flights {
		if !fl.closes && (fl.sparse || !sparse) {
			return true
		}
	}
	return false
}

// flightsOf returns the flights of the given files, or of all files if none is given.
func (l *Log) flightsOf(inodes []dfs.InodeID) (list []*Flight) {
	l.mu.Lock()
	defer l.mu.Unlock()
	add := func(f *File) {
		if f != nil {
			for fl := range f.flights {
				list = append(list, fl)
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

// hurry sends flights that are being held back for batching.
func hurry(list []*Flight) {
	for _, fl := range list {
		if p := fl.sent.Load(); p != nil {
			p.Hurry()
		}
	}
}

// awaitFlights waits until the given flights have ended.
func (l *Log) awaitFlights(ctx context.Context, list []*Flight) error {
	if len(list) > 0 {
		l.Hurry() // an uncommitted change may create their chunk
	}
	hurry(list)
	return awaitDone(ctx, list)
}

// awaitDone is awaitFlights without hurrying them.
func awaitDone(ctx context.Context, list []*Flight) error {
	for _, fl := range list {
		select {
		case <-fl.done:
		case <-ctx.Done():
			return ctx.Err()
		}
	}
	return nil
}
