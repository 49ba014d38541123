package master

import (
	"slices"
	"sync"
	"time"

	"google.golang.org/grpc"

	"dfs/internal/dfs"
	"dfs/internal/dfserr"
	"dfs/master/locks"
	dfsv1 "dfs/proto/dfs/v1"
)

// lockQueryTimeout is how long a session may take to confirm its locks on a file. After that, the
// leader no longer waits for this session on that file.
const lockQueryTimeout = 2 * time.Second

// lockQueries asks sessions, on their keep-alive streams, whether they still hold their locks
// (docs/adr/0030-locks-of-closed-files.md). The answer to a query does not cover what happens after
// it was sent, so later callers need a new query. Callers that arrive before it is sent share it.
// The number of queries is bounded by the calls that wait for an answer.
type lockQueries struct {
	mu       sync.Mutex
	sessions map[dfs.SessionID]*queriedSession // guarded by mu: the sessions that support queries
}

// queriedSession is a session that supports queries. lockQueries.mu guards its fields.
type queriedSession struct {
	last uint64        // number of the last query
	news chan struct{} // signals the current stream that there is something to send
	next []*lockQuery  // not sent yet; one per file
	sent []*lockQuery  // not answered yet, in order
}

// lockQuery asks whether a session still holds its locks on a file.
type lockQuery struct {
	number uint64
	inode  dfs.InodeID
	at     time.Time     // when it was created
	over   chan struct{} // closed when it is answered or the session ends
}

// attach registers a new stream of a session, on which unanswered queries are sent again. news
// signals that take has something to return.
func (t *lockQueries) attach(id dfs.SessionID) (news <-chan struct{}) {
	t.mu.Lock()
	defer t.mu.Unlock()
	s := t.sessions[id]
	if s == nil {
		s = &queriedSession{}
		t.sessions[id] = s
	}
	s.news = make(chan struct{}, 1)
	if s.next, s.sent = append(s.sent, s.next...), nil; len(s.next) > 0 {
		poke(s.news)
	}
	return s.news
}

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
	if !s.begun && r.GetSettlesLocks() && s.l.sessions.alive(id) {
		news := s.l.locks.queries.attach(id)
		s.wg.Go(func() { s.ask(id, news) })
	}
	s.begun = true
	s.l.locks.queries.answered(id, r.GetSettledLocks())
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
		if list := s.l.locks.queries.take(id, news); len(list) > 0 && s.Send(&dfsv1.KeepAliveReply{LockQuestions: list}) != nil {
			return
		}
	}
}

// take returns the queries to send, if news belongs to the session's current stream.
func (t *lockQueries) take(id dfs.SessionID, news <-chan struct{}) (list []*dfsv1.LockQuestion) {
	t.mu.Lock()
	defer t.mu.Unlock()
	s := t.sessions[id]
	if s == nil || s.news != news {
		return nil
	}
	for _, q := range s.next {
		list = append(list, &dfsv1.LockQuestion{Number: q.number, Inode: uint64(q.inode)})
	}
	s.sent, s.next = append(s.sent, s.next...), nil
	return list
}

// answered completes the queries that a session has answered.
func (t *lockQueries) answered(id dfs.SessionID, numbers []uint64) {
	if len(numbers) == 0 {
		return
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	s := t.sessions[id]
	if s == nil {
		return
	}
	s.sent = slices.DeleteFunc(s.sent, func(q *lockQuery) bool {
		if !slices.Contains(numbers, q.number) {
			return false
		}
		close(q.over)
		return true
	})
}

// ask queries each session that owns one of held, and supports queries, about all its locks on the
// file. Each returned channel is closed when its answer arrives.
func (t *lockQueries) ask(inode dfs.InodeID, held []locks.Lock) (answers []<-chan struct{}) {
	t.mu.Lock()
	defer t.mu.Unlock()
	about := func(q *lockQuery) bool { return q.inode == inode }
	now := time.Now()
	asked := map[dfs.SessionID]bool{}
	for i := range held {
		id := held[i].Owner.Session
		s := t.sessions[id]
		if s == nil || asked[id] {
			continue
		}
		asked[id] = true
		if i := slices.IndexFunc(s.sent, about); i >= 0 && now.Sub(s.sent[i].at) >= lockQueryTimeout {
			continue
		}
		i := slices.IndexFunc(s.next, about)
		if i < 0 {
			s.last++
			i = len(s.next)
			s.next = append(s.next, &lockQuery{number: s.last, inode: inode, at: now, over: make(chan struct{})})
			poke(s.news)
		}
		if now.Sub(s.next[i].at) < lockQueryTimeout {
			answers = append(answers, s.next[i].over)
		}
	}
	return answers
}

// endSession completes the queries of a session that has ended and thereby lost its locks.
func (t *lockQueries) endSession(id dfs.SessionID) {
	t.mu.Lock()
	defer t.mu.Unlock()
	s := t.sessions[id]
	if s == nil {
		return
	}
	delete(t.sessions, id)
	for _, q := range append(s.sent, s.next...) {
		close(q.over)
	}
}
