package master

import (
	"sync"

	"google.golang.org/grpc"

	"dfs/internal/dfs"
	"dfs/internal/dfserr"
	dfsv1 "dfs/proto/dfs/v1"
)

// queryStream is a keep-alive stream that also carries lock queries, if the client supports them.
type queryStream struct {
	grpc.BidiStreamingServer[dfsv1.KeepAliveRequest, dfsv1.KeepAliveReply]
	l     *leader
	begun bool // used by Recv: a message has arrived
	stop  chan struct{}
	wg    sync.WaitGroup

	mu sync.Mutex // held while sending
}

// keepAliveWithQueries is keepAlive with lock queries.
func (l *leader) keepAliveWithQueries(stream grpc.BidiStreamingServer[dfsv1.KeepAliveRequest, dfsv1.KeepAliveReply]) error {
	s := &queryStream{BidiStreamingServer: stream, l: l, stop: make(chan struct{})}
	defer s.wg.Wait()
	defer close(s.stop)
	return l.keepAlive(s)
}

func (s *queryStream) Recv() (*dfsv1.KeepAliveRequest, error) {
	r, err := s.next()
	if err != nil {
		return nil, err
	}
	id := dfs.SessionID(r.GetSession())
	if err := s.l.checkSessionOwner(s.Context(), id); err != nil {
		return nil, err
	}
	if err := s.l.authorizeHandles(s.Context(), r); err != nil {
		return nil, err
	}
	s.l.authorizeNames(s.Context(), r)
	if !s.begun && r.GetSettlesLocks() && s.l.sessions.Alive(id) {
		news := s.l.locks.Queries.Attach(id)
		s.wg.Go(func() { s.ask(id, news) })
	}
	s.begun = true
	s.l.locks.Queries.Answered(id, r.GetSettledLocks())
	return r, nil
}

// next waits for a message. With several masters it returns when the term ends, because the next
// leader waits for the client to reconnect.
func (s *queryStream) next() (*dfsv1.KeepAliveRequest, error) {
	if !s.l.multiMaster.Load() {
		return s.BidiStreamingServer.Recv()
	}
	var r *dfsv1.KeepAliveRequest
	done := make(chan error, 1)
	go func() { // ends with the call at the latest
		var err error
		r, err = s.BidiStreamingServer.Recv()
		done <- err
	}()
	select {
	case err := <-done:
		return r, err
	case <-s.l.ctx.Done():
		return nil, dfserr.Errorf(dfserr.ErrNotLeader, "master at %s", s.l.addr)
	}
}

func (s *queryStream) Send(r *dfsv1.KeepAliveReply) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.BidiStreamingServer.Send(r)
}

// ask sends queries as they arise.
func (s *queryStream) ask(id dfs.SessionID, news <-chan struct{}) {
	for {
		select {
		case <-news:
		case <-s.stop:
			return
		}
		if list := s.l.locks.Queries.Take(id, news); len(list) > 0 && s.Send(&dfsv1.KeepAliveReply{LockQuestions: list}) != nil {
			return
		}
	}
}
