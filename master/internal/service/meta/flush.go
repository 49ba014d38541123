package meta

import (
	"context"
	"slices"
	"sync"
	"time"

	"dfs/internal/async"
	"dfs/internal/dfs"
	dfsv1 "dfs/proto/dfs/v1"
)

// Before it takes a snapshot, the leader asks the clients to send the changes that they have
// acknowledged to programs but not yet to the cluster. A client that does not answer keeps its
// delegations, because a schedule must not give a paused machine I/O errors.
//
// The same request makes a client drop what it has cached about the names of snapshots.

// FlushTimeout is how long a snapshot waits for a client's pending changes.
const FlushTimeout = time.Second

// flusher is the state of one keep-alive stream whose client answers requests to flush.
type flusher struct {
	session dfs.SessionID
	wake    chan struct{} // signals the stream to send the latest number
}

// flushers tracks those streams. The zero value is ready for use.
type flushers struct {
	mu      sync.Mutex
	streams map[*flusher]struct{}   // guarded by mu
	number  uint64                  // guarded by mu: of the latest request
	waits   map[*flushWait]struct{} // guarded by mu
}

// flushWait is one request that some streams have not answered yet.
type flushWait struct {
	number uint64
	left   map[*flusher]struct{}
	done   map[dfs.SessionID]bool // the sessions that have answered
	over   chan struct{}          // closed when left becomes empty
}

func (fs *flushers) attach(session dfs.SessionID) *flusher {
	fs.mu.Lock()
	defer fs.mu.Unlock()
	if fs.streams == nil {
		fs.streams, fs.waits = map[*flusher]struct{}{}, map[*flushWait]struct{}{}
	}
	f := &flusher{session: session, wake: make(chan struct{}, 1)}
	fs.streams[f] = struct{}{}
	return f
}

// detach removes a stream that has ended. Nothing waits for it any longer.
func (fs *flushers) detach(f *flusher) {
	fs.mu.Lock()
	defer fs.mu.Unlock()
	delete(fs.streams, f)
	fs.answeredLocked(f, fs.number)
}

func (fs *flushers) answered(f *flusher, number uint64) {
	fs.mu.Lock()
	defer fs.mu.Unlock()
	for w := range fs.waits {
		if w.number <= number {
			w.done[f.session] = true
		}
	}
	fs.answeredLocked(f, number)
}

func (fs *flushers) answeredLocked(f *flusher, number uint64) {
	for w := range fs.waits {
		if w.number > number {
			continue
		}
		if delete(w.left, f); len(w.left) == 0 {
			close(w.over)
			delete(fs.waits, w)
		}
	}
}

func (fs *flushers) latest() uint64 {
	fs.mu.Lock()
	defer fs.mu.Unlock()
	return fs.number
}

// flush asks all streams and waits for their answers, at most for FlushTimeout. It returns the
// sessions that have answered.
func (fs *flushers) flush(ctx context.Context) (done map[dfs.SessionID]bool, err error) {
	fs.mu.Lock()
	if len(fs.streams) == 0 {
		fs.mu.Unlock()
		return nil, nil
	}
	fs.number++
	w := &flushWait{
		number: fs.number, left: make(map[*flusher]struct{}, len(fs.streams)), done: map[dfs.SessionID]bool{}, over: make(chan struct{}),
	}
	for f := range fs.streams {
		w.left[f] = struct{}{}
		async.Wake(f.wake)
	}
	fs.waits[w] = struct{}{}
	fs.mu.Unlock()
	_, err = async.WaitFor(ctx, w.over, FlushTimeout)
	fs.mu.Lock()
	defer fs.mu.Unlock()
	delete(fs.waits, w)
	return w.done, err
}

// askToFlush sends the requests to flush as they arise.
func (q *queryStream) askToFlush(f *flusher) {
	defer q.svc.flushers.detach(f)
	for {
		select {
		case <-f.wake:
		case <-q.stop:
			return
		}
		if q.Send(&dfsv1.KeepAliveReply{Flush: q.svc.flushers.latest()}) != nil {
			return
		}
	}
}

// FlushSessions makes the clients send their pending changes and writes, and commits the intents of
// those that do not answer in time.
func (s *Service) FlushSessions(ctx context.Context) error {
	// Early in a term, clients are still looking for the leader.
	for !s.sessions.AllAnnounced() && time.Since(s.Started) < 2*FlushTimeout {
		if err := async.Sleep(ctx, FlushTimeout/50); err != nil {
			return err
		}
	}
	if _, err := s.flushers.flush(ctx); err != nil {
		return err
	}
	return s.CommitAllIntents(ctx)
}

// RecallSnapshotNames returns once no client relies on what it had learned about snapshots before
// the call. Such knowledge expires by itself, so a client that does not answer costs only that
// long.
func (s *Service) RecallSnapshotNames(ctx context.Context) error {
	began := time.Now()
	trusting := s.Coherence.Trusting(began) // any other session starts with an empty cache
	done, err := s.flushers.flush(ctx)
	if err != nil || !slices.ContainsFunc(trusting, func(id dfs.SessionID) bool { return !done[id] }) {
		return err
	}
	return async.Sleep(ctx, dfs.SnapshotWait-time.Since(began))
}
