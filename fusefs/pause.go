package fusefs

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"sync/atomic"
	"time"

	"bazil.org/fuse"
	"golang.org/x/sync/errgroup"

	"dfs/internal/async"
	"dfs/internal/dfserr"
	"dfs/internal/mountguard"
)

// A planned restart is a kill at a quiet moment. This file finds that moment: the mount reads no
// requests, no change is running, the cluster has everything, and the kernel caches nothing that
// another client's change would have to invalidate. The successor then does what it would do after
// a crash, and finds that nothing is lost.

const (
	// firstHold is how long the mount first holds requests back while it waits for the running
	// ones. One of those may need a request that is still unread, so the mount then serves again
	// for a moment. Each further attempt lasts twice as long, up to maxHold.
	firstHold = time.Second
	maxHold   = 4 * time.Second
	// holdGap is that moment.
	holdGap = 200 * time.Millisecond
	// guardHold is the first limit of a hold while the mount waits for the guard, whose jobs often
	// need an unread request. Each further attempt lasts this much longer.
	guardHold = 20 * time.Millisecond
	// recordsAtOnce bounds the files whose times are recorded concurrently.
	recordsAtOnce = 16
)

// restartGate is how a planned restart stops the requests, and waits for those that run.
type restartGate struct {
	pausing    atomic.Bool                   // a restart is being prepared, so the kernel gets no validity
	held       atomic.Pointer[chan struct{}] // while set, readers wait for the channel
	sealed     atomic.Pointer[chan struct{}] // while set, the replies to READs wait for the channel
	replying   atomic.Int64                  // those replies that are being sent
	unfinished atomic.Int64                  // running requests for which a restart waits
}

// beginRead read-locks lockOwners.reading, once the mount may read a request.
func (s *Server) beginRead() {
	for {
		s.owners.reading.RLock()
		held := s.gate.held.Load()
		if held == nil {
			return
		}
		s.owners.reading.RUnlock()
		<-*held
	}
}

// beginReply counts the reply to a READ or its GETATTR in g.replying, once it may be sent. A kill
// while the kernel copies the bytes could fail the read instead of leaving it to the successor.
func (g *restartGate) beginReply() {
	for {
		g.replying.Add(1)
		sealed := g.sealed.Load()
		if sealed == nil {
			return
		}
		g.replying.Add(-1)
		<-*sealed
	}
}

// awaitedByRestart reports whether a request must have ended before a planned restart. The
// successor repeats the others, which may wait for a long time.
func (s *Server) awaitedByRestart(r fuse.Request) bool {
	switch r := r.(type) {
	case *fuse.LockWaitRequest:
		return !s.saved.resends
	case *fuse.GetattrRequest:
		_, reads := handleOf(r)
		return !reads || !s.saved.resends
	case *fuse.ReadRequest:
		return r.Dir || !s.saved.resends
	}
	return true
}

// pause implements mountguard.PauseFunc.
func (s *Server) pause(ctx context.Context) (resume func(), err error) {
	if !s.hasBegun() {
		return nil, errors.New("the mount has not connected to its cluster yet; try again when it has")
	}
	if s.saved.file.Incomplete() {
		return nil, errors.New("the mount's state file is incomplete; unmount and mount again")
	}
	s.gate.pausing.Store(true)
	defer func() {
		if err != nil {
			s.gate.pausing.Store(false)
		}
	}()
	s.attrs.ForgetAll()
	namesExpire := s.names.Expiry()
	for hold := firstHold; ; hold = min(2*hold, maxHold) {
		// Most of the work happens here, while programs still run.
		if err := s.backend.PrepareHandover(ctx); err != nil {
			return nil, s.explainPause(ctx, err)
		}
		if err := async.Sleep(ctx, time.Until(namesExpire)); err != nil {
			return nil, s.explainPause(ctx, err)
		}
		release := s.holdBetweenJobs(ctx)
		if err = s.quiesce(ctx, hold); err == nil {
			return func() {
				s.saved.header.Set(headerPhase, phaseServing)
				s.gate.pausing.Store(false)
				release()
			}, nil
		}
		release()
		if !errors.Is(err, context.DeadlineExceeded) || async.Sleep(ctx, holdGap) != nil {
			return nil, s.explainPause(ctx, err)
		}
	}
}

// holdBetweenJobs is holdRequests at a moment at which no running request is stuck in the guard. It
// gives up after some seconds.
func (s *Server) holdBetweenJobs(ctx context.Context) (release func()) {
	for hold := guardHold; hold < firstHold/2; hold += guardHold {
		release = s.holdRequests()
		for begun := time.Now(); s.gate.unfinished.Load() > 0 && time.Since(begun) < hold; {
			if async.Sleep(ctx, time.Millisecond) != nil {
				return release
			}
		}
		if s.gate.unfinished.Load() == 0 || !s.notifier.Busy() {
			return release
		}
		release()
		_ = async.Sleep(ctx, guardHold) // The next attempt notices the end of ctx.
	}
	return s.holdRequests()
}

// holdRequests stops the readers until release is called. Each request that they have read is
// counted or answered when it returns.
func (s *Server) holdRequests() (release func()) {
	held := make(chan struct{})
	s.owners.reading.Lock()
	defer s.owners.reading.Unlock()
	s.gate.held.Store(&held)
	return func() {
		s.gate.held.Store(nil)
		s.gate.sealed.Store(nil)
		close(held)
	}
}

// quiesce waits for the running requests and their write-back, and then marks the state file.
func (s *Server) quiesce(ctx context.Context, timeout time.Duration) error {
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	for s.gate.unfinished.Load() > 0 || s.owners.releasing() {
		if err := async.Sleep(ctx, time.Millisecond); err != nil {
			return err
		}
	}
	// The client may invalidate attributes, which waits for an unread FORGET regardless of ctx.
	flushed := make(chan error, 1)
	go func() { flushed <- s.backend.PrepareHandover(ctx) }()
	select {
	case err := <-flushed:
		if err != nil && ctx.Err() != nil {
			return ctx.Err()
		} else if err != nil {
			return err
		}
	case <-ctx.Done():
		return ctx.Err()
	}
	for s.gate.sealed.Store(s.gate.held.Load()); s.gate.replying.Load() > 0; {
		if err := async.Sleep(ctx, time.Millisecond); err != nil {
			return err
		}
	}
	if s.saved.cursors.SetBytes(s.dirs.save()); s.saved.file.Incomplete() {
		return errors.New("the mount's state file cannot grow; unmount and mount again")
	}
	s.saved.header.Set(headerPhase, phasePaused)
	return nil
}

// explainPause says what has kept the mount from pausing in time.
func (s *Server) explainPause(ctx context.Context, err error) error {
	if ctx.Err() == nil {
		return err
	}
	within := fmt.Sprintf("within %v", mountguard.PauseTimeout)
	s.mu.Lock()
	waiting := slices.ContainsFunc(slices.Collect(maps.Values(s.running)), func(op running) bool { return waitsIndefinitely(op.request) })
	s.mu.Unlock()
	switch pending := s.backend.Pending(); {
	case s.backend.Away():
		return fmt.Errorf("no master has responded %s; try again when 'dfs admin health' passes", within)
	case !pending.None():
		return fmt.Errorf("the cluster has not received %s %s; check the chunkservers with 'dfs admin health', and try again", pending, within)
	case waiting && !s.saved.resends:
		return errors.New("a program is waiting for a lock or reading .dfs/accesslog, which only Linux 6.9 or later can carry over; try again when it has finished")
	}
	return fmt.Errorf("the mount's requests and writes have not finished %s; check the cluster with 'dfs admin health', and try again", within)
}

// PrepareHandover adds the modification times to what the client hands over.
func (s *sdk) PrepareHandover(ctx context.Context) error {
	if err := s.Inodes.PrepareHandover(ctx); err != nil { // first, because write-back leaves times to record
		return err
	}
	s.mu.Lock()
	inodes := slices.Collect(maps.Keys(s.open))
	s.mu.Unlock()
	var g errgroup.Group
	g.SetLimit(recordsAtOnce)
	recorded := false
	for _, inode := range inodes {
		if f := s.unrecorded(inode); f != nil {
			recorded = true
			g.Go(func() error {
				// A failure that the handle will report is no error, and a close records the time
				// itself.
				if err := f.record(ctx); err != nil && !errors.Is(err, dfserr.ErrClosed) && f.f.LowLevel().Flush(ctx) == nil {
					return fmt.Errorf("recording a modification time: %w", err)
				}
				return ctx.Err()
			})
		}
	}
	if err := g.Wait(); err != nil || !recorded {
		return err
	}
	return s.Inodes.PrepareHandover(ctx) // A record may be write-back too.
}
