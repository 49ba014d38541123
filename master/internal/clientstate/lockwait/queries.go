package lockwait

import (
	"slices"
	"sync"
	"time"

	"dfs/internal/async"
	"dfs/internal/dfs"
	"dfs/master/internal/state/locks"
	dfsv1 "dfs/proto/dfs/v1"
)

// lockQueryTimeout is how long a session may take to confirm its locks on a file. After that, the
// leader no longer waits for this session on that file.
const lockQueryTimeout = 2 * time.Second

// Queries asks sessions, on their keep-alive streams, whether they still hold their locks
// (docs/design/locks.md). The answer to a query does not cover what happens after
// it was sent, so later callers need a new query. Callers that arrive before it is sent share it.
// The number of queries is bounded by the calls that wait for an answer.
type Queries struct {
	mu       sync.Mutex
	sessions map[dfs.SessionID]*queriedSession // guarded by mu: the sessions that support queries
}

// queriedSession is a session that supports queries. Queries.mu guards its fields.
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

// Attach registers a new stream of a session, on which unanswered queries are sent again. news
// signals that Take has something to return.
func (t *Queries) Attach(id dfs.SessionID) (news <-chan struct{}) {
	t.mu.Lock()
	defer t.mu.Unlock()
	s := t.sessions[id]
	if s == nil {
		s = &queriedSession{}
		t.sessions[id] = s
	}
	s.news = make(chan struct{}, 1)
	if s.next, s.sent = append(s.sent, s.next...), nil; len(s.next) > 0 {
		async.Wake(s.news)
	}
	return s.news
}

// Take returns the queries to send, if news belongs to the session's current stream.
func (t *Queries) Take(id dfs.SessionID, news <-chan struct{}) (list []*dfsv1.LockQuestion) {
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

// Answered completes the queries that a session has answered.
func (t *Queries) Answered(id dfs.SessionID, numbers []uint64) {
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
func (t *Queries) ask(inode dfs.InodeID, held []locks.Lock) (answers []<-chan struct{}) {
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
			async.Wake(s.news)
		}
		if now.Sub(s.next[i].at) < lockQueryTimeout {
			answers = append(answers, s.next[i].over)
		}
	}
	return answers
}

// endSession completes the queries of a session that has ended and thereby lost its locks.
func (t *Queries) endSession(id dfs.SessionID) {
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
