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

// Write-behind (docs/adr/0022-write-behind.md): under the right on a file a write returns once it
// is on its way. It is sent again after a failure only under a configuration that was learnt before
// a moment at which the client was sure of the right (MaySend). The master gives chunks new
// versions when it takes the right from a client that is silent, so that nothing sent under older
// ones takes effect. When the right is lost, the file's User is told.

const (
	// flightsMax bounds the bytes that a client has on their way, and fileFlightsMax those of one
	// file.
	flightsMax     = 32 * dfs.MiB
	fileFlightsMax = 8 * dfs.MiB
	// fullPause is for how long nothing is written behind after a chunkserver had no space.
	fullPause = 30 * time.Second
)

// Flight is one write on its way. It implements chunkio.Guard.
type Flight struct {
	f        *File
	number   uint64
	from, to int64    // in the file
	delegations   []*delegation // that on the file; of a Move at first those that keep others from finding it
	sparse   bool     // it may leave a hole before it
	awaited  bool     // it was not accepted: its writer waits for it, and is told alone
	done     chan struct{}
	err      error // valid once done is closed

	sent atomic.Pointer[chunkio.Pending] // nil: not yet
}

// Begin notes a write that is about to be sent, once there is room for it; nil when it may not be
// behind. Landed follows.
func (f *File) Begin(ctx context.Context, from, to int64) (*Flight, error) {
	l := f.l
	for {
		l.mu.Lock()
		if !l.usableLocked(f.delegation) || time.Now().Before(l.noSpaceUntil) {
			l.mu.Unlock()
			return nil, nil
		}
		if n := to - from; f.bytes+n <= fileFlightsMax && l.bytes+n <= flightsMax {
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
	return fl
}

// Sent says what has to be hurried when somebody waits for the write.
func (fl *Flight) Sent(p *chunkio.Pending) { fl.sent.Store(p) }

// Accept reports whether a write that has been sent may be left to itself: the client is sure of
// its right now, after it was sent. If so, its file is known to be that long. If not, its writer
// waits for the Outcome.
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
	return l.changed, dfserr.Errorf(dfserr.ErrBusy, "inode %d: the right to write it behind is in doubt", fl.f.inode)
}

// Finish ends a flight.
func (fl *Flight) Finish(err error) {
	f, l := fl.f, fl.f.l
	if err != nil && !fl.awaited { // before a call that waits goes on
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

// Outcome returns how the flight has ended, once it has.
func (fl *Flight) Outcome(ctx context.Context) error {
	select {
	case <-fl.done:
		return fl.err
	case <-ctx.Done():
		return ctx.Err()
	}
}

// Order keeps a mutation of a range behind the flights that overlap it: it returns when they have
// landed. own is the mutation's flight, nil if it is not behind.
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

// InFlight reports whether writes are on their way to the file: any, or with sparse such as may leave
// holes.
func (f *File) InFlight(sparse bool) bool {
	if f.l.flights.Load() == 0 {
		return false
	}
	f.l.mu.Lock()
	defer f.l.mu.Unlock()
	for fl := range f.flights {
		if fl.sparse || !sparse {
			return true
		}
	}
	return false
}

// flightsOf returns the flights of some files; without any named, of all.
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

// hurry has flights leave that are kept back.
func hurry(list []*Flight) {
	for _, fl := range list {
		if p := fl.sent.Load(); p != nil {
			p.Hurry()
		}
	}
}

// awaitFlights is Await's wait for flights.
func (l *Log) awaitFlights(ctx context.Context, list []*Flight) error {
	if len(list) > 0 {
		l.Hurry() // their chunk may be one of the changes that are not told yet
	}
	hurry(list)
	for _, fl := range list {
		select {
		case <-fl.done:
		case <-ctx.Done():
			return ctx.Err()
		}
	}
	return nil
}
