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

// lockQueryTimeout is how long a session may take to say that it still has its locks on a file. One that
// has not said so by then is not waited for any more on account of that file.
const lockQueryTimeout = 2 * time.Second

// lockQueries is what sessions are asked about their locks, on their keep-alive streams
// (docs/adr/0030-locks-of-closed-files.md). A question that has been sent says nothing of what came
// after it, so who comes later asks again; those who come before it is sent share it. There are as
// many as calls that wait for an answer.
type lockQueries struct {
	mu       sync.Mutex
	sessions map[dfs.SessionID]*queriedSession // guarded by mu: those that answer
}

// queriedSession is a session that answers. Its fields are guarded by lockQuestions.mu.
type queriedSession struct {
	last uint64        // number of the last question
	news chan struct{} // of the present stream: has a token when there is something to send
	next []*lockQuery  // not sent yet; one for a file
	sent []*lockQuery  // not answered yet, in order
}

// lockQuery is whether the locks are still had that a session has on a file.
type lockQuery struct {
	number uint64
	inode  dfs.InodeID
	at     time.Time     // when it was asked first
	over   chan struct{} // closed with the answer, or the session
}

// attach is told of a new stream of a session that answers. What is not answered is asked again on
// it. news has a token when there is something to take.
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

// queryStream is a keep-alive stream on which questions are put, if the client answers any.
type queryStream struct {
	grpc.BidiStreamingServer[dfsv1.KeepAliveRequest, dfsv1.KeepAliveReply]
	l     *leader
	begun bool // used by Recv: there was a message
	stop  chan struct{}
	wg    sync.WaitGroup

	mu sync.Mutex // held while sending
}

// keepAliveWithQueries is keepAlive with questions about locks.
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

// next waits for a message, but not beyond the reign if another master may have the next one: that
// waits for the client.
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

// ask sends questions as they come up.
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

// take returns the questions to be sent on the stream with this channel.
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

// answered takes the answers of a session.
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

// ask asks the sessions that have some locks about all theirs on the file, those that answer. Each
// channel returned is closed with an answer.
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

// endSession is told that a session has ended, and its locks with it.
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
