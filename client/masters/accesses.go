package masters

import (
	"context"
	"errors"
	"maps"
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
func (q *Accesses) Add(inode dfs.InodeID, at time.Time) {
	q.mu.Lock()
	defer q.mu.Unlock()
	if q.stopped || len(q.times) >= maxAccesses {
		return
	}
	q.times[inode] = max(q.times[inode], at.UnixNano())
	if !q.running {
		q.running = true
		q.m.wg.Go(q.work)
	}
}

// At returns the inode's unreported access time, or the zero time if there is none.
func (q *Accesses) At(inode dfs.InodeID) time.Time {
	q.mu.Lock()
	defer q.mu.Unlock()
	if ns, ok := q.times[inode]; ok {
		return time.Unix(0, ns)
	}
	return time.Time{}
}

// work reports access times until none are left.
func (q *Accesses) work() {
	for {
		timer := time.NewTimer(accessDelay)
		select {
		case <-timer.C:
		case <-q.m.ctx.Done():
			timer.Stop()
			return
		}
		if err := q.report(q.m.ctx); err != nil {
			q.m.cfg.Logger.Debug("cannot report access times to the master", "error", err)
		}
		q.mu.Lock()
		q.running = len(q.times) > 0
		running := q.running
		q.mu.Unlock()
		if !running {
			return
		}
	}
}

// report sends all buffered access times to the leader.
func (q *Accesses) report(ctx context.Context) error {
	select {
	case q.reporting <- struct{}{}:
		defer func() { <-q.reporting }()
	case <-ctx.Done():
		return ctx.Err()
	}
	q.mu.Lock()
	times := maps.Clone(q.times)
	q.mu.Unlock()
	for len(times) > 0 {
		req := &dfsv1.AccessedRequest{}
		for inode, ns := range times {
			if len(req.GetAccesses()) == accessesPerCall {
				break
			}
			req.Accesses = append(req.Accesses, &dfsv1.Access{Inode: uint64(inode), AtNs: ns})
			delete(times, inode)
		}
		if err := q.reportBatch(ctx, req); err != nil {
			return err
		}
	}
	return nil
}

func (q *Accesses) reportBatch(ctx context.Context, req *dfsv1.AccessedRequest) error {
	req.Session = q.m.SessionID()
	_, err := Ask(ctx, q.m, Committed, dfsv1.MasterClient.Accessed, req) // the leader may not know the files yet
	if err != nil && (!Refused(err) || errors.Is(err, dfserr.ErrClosed)) {
		return err // the next report retries these
	}
	if q.m.cache != nil {
		q.m.cache.Accessed(req.GetAccesses()) // keep cached attributes current
	}
	q.mu.Lock()
	defer q.mu.Unlock()
	for _, a := range req.GetAccesses() {
		if inode := dfs.InodeID(a.GetInode()); q.times[inode] == a.GetAtNs() {
			delete(q.times, inode)
		}
	}
	return nil
}

// Drop discards the buffered access time of an inode whose atime is about to be set, and waits for
// any report in progress that may contain it.
func (q *Accesses) Drop(ctx context.Context, inode dfs.InodeID) error {
	q.mu.Lock()
	_, ok := q.times[inode]
	delete(q.times, inode)
	q.mu.Unlock()
	if !ok {
		return nil
	}
	select {
	case q.reporting <- struct{}{}:
		<-q.reporting
		return nil
	case <-ctx.Done():
		return ctx.Err()
	}
}

// Stop rejects further access times, and reports the buffered ones before ctx ends.
func (q *Accesses) Stop(ctx context.Context) {
	q.mu.Lock()
	q.stopped = true
	none := len(q.times) == 0
	q.mu.Unlock()
	if none {
		return
	}
	if err := q.report(ctx); err != nil {
		q.m.cfg.Logger.Debug("cannot report access times to the master", "error", err)
	}
}
