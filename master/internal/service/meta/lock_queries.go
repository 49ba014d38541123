package meta

import (
	"sync"

	"google.golang.org/grpc"

	"dfs/internal/dfs"
	"dfs/internal/dfserr"
	dfsv1 "dfs/proto/dfs/v1"
)

// queryStream is a keep-alive stream that also carries lock queries and requests to flush, if the
// client supports them.
type queryStream struct {
	grpc.BidiStreamingServer[dfsv1.KeepAliveRequest, dfsv1.KeepAliveReply]
	svc     *Service
	begun   bool     // used by Recv: a message has arrived
	flusher *flusher // used by Recv: nil unless the client answers requests to flush
	stop    chan struct{}
	wg      sync.WaitGroup

	mu sync.Mutex // held while sending
}

// KeepAlive serves a session's keep-alive stream: renewals, recalls and lock queries.
func (s *Service) KeepAlive(stream grpc.BidiStreamingServer[dfsv1.KeepAliveRequest, dfsv1.KeepAliveReply]) error {
	q := &queryStream{BidiStreamingServer: stream, svc: s, stop: make(chan struct{})}
	defer q.wg.Wait()
	defer close(q.stop)
	return s.renewSession(q)
}

func (q *queryStream) Recv() (*dfsv1.KeepAliveRequest, error) {
	r, err := q.next()
	if err != nil {
		return nil, err
	}
	id := dfs.SessionID(r.GetSession())
	if err := q.svc.authz.CheckSessionOwner(q.Context(), id); err != nil {
		return nil, err
	}
	if err := joinParts(r, q.next); err != nil {
		return nil, err
	}
	if err := q.svc.authz.AuthorizeHandles(q.Context(), r); err != nil {
		return nil, err
	}
	q.svc.authz.AuthorizeNames(q.Context(), r)
	if !q.begun && q.svc.sessions.Alive(id) {
		news := q.svc.locks.Queries.Attach(id)
		q.wg.Go(func() { q.ask(id, news) })
	}
	if !q.begun && r.GetCache() != 0 { // only a client with a cache delays writes
		f := q.svc.flushers.attach(id)
		q.flusher = f
		q.wg.Go(func() { q.askToFlush(f) })
	}
	if q.flusher != nil && r.GetFlushed() != 0 {
		q.svc.flushers.answered(q.flusher, r.GetFlushed())
	}
	q.begun = true
	q.svc.locks.Queries.Answered(id, r.GetSettledLocks())
	return r, nil
}

// next waits for a message. With several masters it returns when the term ends, because the next
// leader waits for the client to reconnect.
func (q *queryStream) next() (*dfsv1.KeepAliveRequest, error) {
	if !q.svc.MultiMaster.Load() {
		return q.BidiStreamingServer.Recv()
	}
	var r *dfsv1.KeepAliveRequest
	done := make(chan error, 1)
	go func() { // ends with the call at the latest
		var err error
		r, err = q.BidiStreamingServer.Recv()
		done <- err
	}()
	select {
	case err := <-done:
		return r, err
	case <-q.svc.Context().Done():
		return nil, dfserr.Errorf(dfserr.ErrNotLeader, "master at %s", q.svc.Addr)
	}
}

func (q *queryStream) Send(r *dfsv1.KeepAliveReply) error {
	q.mu.Lock()
	defer q.mu.Unlock()
	return q.BidiStreamingServer.Send(r)
}

// ask sends queries as they arise.
func (q *queryStream) ask(id dfs.SessionID, news <-chan struct{}) {
	for {
		select {
		case <-news:
		case <-q.stop:
			return
		}
		if list := q.svc.locks.Queries.Take(id, news); len(list) > 0 && q.Send(&dfsv1.KeepAliveReply{LockQuestions: list}) != nil {
			return
		}
	}
}
