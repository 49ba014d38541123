package masters

import (
	"context"
	"errors"
	"maps"
	"slices"
	"sync"
	"time"

	"dfs/internal/dfs"
	"dfs/internal/dfserr"
	dfsv1 "dfs/proto/dfs/v1"
)

// Accesses buffers access times that the leader does not have yet. A goroutine reports them in
// batches, accessDelay after the first one, so that reads cost no RPCs. Buffered times are lost if
// the client dies.
type Accesses struct {
	m         *Conn
	reporting chan struct{} // held while a report is in progress

	mu      sync.Mutex
	times   map[dfs.InodeID]int64 // guarded by mu: nanoseconds since the epoch; at most maxAccesses
	running bool                  // guarded by mu: the reporting goroutine is running
	stopped bool                  // guarded by mu
}

const (
	accessDelay     = time.Second
	maxAccesses     = 1 << 16 // further access times are dropped
	accessesPerCall = 256
)

func newAccesses(m *Conn) *Accesses {
	return &Accesses{m: m, reporting: make(chan struct{}, 1), times: map[dfs.InodeID]int64{}}
}

// Add records that an inode's content was read at the given time.
func (a *Accesses) Add(inode dfs.InodeID, at time.Time) {
	a.mu.Lock()
	defer a.mu.Unlock()
	if a.stopped || len(a.times) >= maxAccesses {
		return
	}
	a.times[inode] = max(a.times[inode], at.UnixNano())
	if !a.running {
		a.running = true
		a.m.wg.Go(a.work)
	}
}

// At returns the inode's unreported access time, or the zero time if there is none.
func (a *Accesses) At(inode dfs.InodeID) time.Time {
	a.mu.Lock()
	defer a.mu.Unlock()
	if ns, ok := a.times[inode]; ok {
		return time.Unix(0, ns)
	}
	return time.Time{}
}

// work reports access times until none are left.
func (a *Accesses) work() {
	for {
		timer := time.NewTimer(accessDelay)
		select {
		case <-timer.C:
		case <-a.m.ctx.Done():
			timer.Stop()
			return
		}
		if err := a.Report(a.m.ctx); err != nil {
			a.m.cfg.Logger.Debug("cannot report access times to the master", "error", err)
		}
		a.mu.Lock()
		a.running = len(a.times) > 0
		running := a.running
		a.mu.Unlock()
		if !running {
			return
		}
	}
}

// Report sends all buffered access times to the leader.
func (a *Accesses) Report(ctx context.Context) error {
	select {
	case a.reporting <- struct{}{}:
		defer func() { <-a.reporting }()
	case <-ctx.Done():
		return ctx.Err()
	}
	a.mu.Lock()
	times := maps.Clone(a.times)
	a.mu.Unlock()
	// The masters store the times of neighbouring inodes together.
	for inodes := range slices.Chunk(slices.Sorted(maps.Keys(times)), accessesPerCall) {
		req := &dfsv1.AccessedRequest{}
		for _, inode := range inodes {
			req.Accesses = append(req.Accesses, &dfsv1.Access{Inode: uint64(inode), AtNs: times[inode]})
		}
		if err := a.reportBatch(ctx, req); err != nil {
			return err
		}
	}
	return nil
}

func (a *Accesses) reportBatch(ctx context.Context, req *dfsv1.AccessedRequest) error {
	req.Session = a.m.SessionID()
	_, err := Ask(ctx, a.m, Committed, dfsv1.MasterClient.Accessed, req) // the leader may not know the files yet
	if err != nil && (!Refused(err) || errors.Is(err, dfserr.ErrClosed)) {
		return err // the next report retries these
	}
	if a.m.cache != nil {
		a.m.cache.Accessed(req.GetAccesses()) // keep cached attributes current
	}
	a.mu.Lock()
	defer a.mu.Unlock()
	for _, access := range req.GetAccesses() {
		if inode := dfs.InodeID(access.GetInode()); a.times[inode] == access.GetAtNs() {
			delete(a.times, inode)
		}
	}
	return nil
}

// Drop discards the buffered access time of an inode whose atime is about to be set, and waits for
// any report in progress that may contain it.
func (a *Accesses) Drop(ctx context.Context, inode dfs.InodeID) error {
	a.mu.Lock()
	_, ok := a.times[inode]
	delete(a.times, inode)
	a.mu.Unlock()
	if !ok {
		return nil
	}
	select {
	case a.reporting <- struct{}{}:
		<-a.reporting
		return nil
	case <-ctx.Done():
		return ctx.Err()
	}
}

// Stop rejects further access times, and reports the buffered ones before ctx ends.
func (a *Accesses) Stop(ctx context.Context) {
	a.mu.Lock()
	a.stopped = true
	none := len(a.times) == 0
	a.mu.Unlock()
	if none {
		return
	}
	if err := a.Report(ctx); err != nil {
		a.m.cfg.Logger.Debug("cannot report access times to the master", "error", err)
	}
}
