// Package locks is a client's side of flock and fcntl locks, which the masters hold for its session
// (docs/adr/0015-locks.md). It makes each owner's changes one after the other, waits in the
// masters' queues, and sees to it that nothing the client has done to a file under a lock takes
// effect once the lock may be another's.
//
// Everything is safe for concurrent use. Nothing is locked under the mutexes of this package.
package locks

import (
	"context"
	"sync"
	"sync/atomic"
	"time"

	"github.com/hashicorp/go-hclog"

	"dfs/client/internal/task"
	"dfs/client/masters"
	"dfs/internal/dfs"
	"dfs/internal/dfserr"
)

// waitsMax bounds the waits that a client has at the master at a time; others wait for their turn
// to ask. Calls on a connection are bounded, and an unlock must always find room.
const waitsMax = 1024

// Table is what a client knows of the locks of its session, and of those it has lost.
type Table struct {
	masters     *masters.Conn
	tasks       *task.Group
	log         hclog.Logger
	callTimeout time.Duration
	waits       chan struct{} // one for each wait at the master

	// tracked counts files in held and lost; while it is 0 a write has nothing to check.
	tracked atomic.Int64

	mu     sync.Mutex
	closed bool                            // guarded by mu: no new goroutines
	held   map[dfs.InodeID]map[owner]int64 // guarded by mu: how many locks, of the present session; none is 0 or empty
	lost   map[dfs.InodeID]uint64          // guarded by mu: the number of the latest loss that took locks on the file
	losses uint64                          // guarded by mu: sessions that were lost
	queues  map[owner]*ownerQueue                 // guarded by mu: owners with changes under way
}

// owner is whose locks of which kind on which file; with leaving, a place in a queue that is being
// given up.
type owner struct {
	inode          dfs.InodeID
	number         uint64
	posix, leaving bool
}

// ownerQueue lets changes of one owner's locks follow one another. It is guarded by Table.mu.
type ownerQueue struct {
	last    chan struct{} // closed when the latest change is over
	abandoned bool          // a caller has returned before its change was over
}

// New returns a Table without locks. callTimeout bounds one attempt of a call.
func New(m *masters.Conn, tasks *task.Group, log hclog.Logger, callTimeout time.Duration) *Table {
	return &Table{
		masters: m, tasks: tasks, log: log, callTimeout: callTimeout, waits: make(chan struct{}, waitsMax),
		held: map[dfs.InodeID]map[owner]int64{}, lost: map[dfs.InodeID]uint64{}, queues: map[owner]*ownerQueue{},
	}
}

// enqueue runs f in a goroutine of the client, when all changes of an owner's locks are over that
// were begun before. false: the client is closed.
func (t *Table) enqueue(o owner, f func()) bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.closed {
		return false
	}
	u := t.queues[o]
	if u == nil {
		u = &ownerQueue{}
		t.queues[o] = u
	}
	earlier, over := u.last, make(chan struct{})
	u.last = over
	t.tasks.Go(func() {
		defer close(over)
		if earlier != nil {
			<-earlier
		}
		f()
		t.mu.Lock()
		defer t.mu.Unlock()
		if u.last == over {
			delete(t.queues, o)
		}
	})
	return true
}

// Stop lets no new changes begin, and reports whether there are locks.
func (t *Table) Stop() (some bool) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.closed = true
	return len(t.held) > 0
}

// abandon notes that nobody waits for a change any more that is under way.
func (t *Table) abandon(o owner) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if u := t.queues[o]; u != nil {
		u.abandoned = true
	}
}

// AwaitAbandoned returns when the changes of a file's locks are over for which nobody waits. Places in the
// queue for a lock count as locks.
func (t *Table) AwaitAbandoned(ctx context.Context, inode dfs.InodeID) error {
	var changes []chan struct{}
	t.mu.Lock()
	for o, u := range t.queues {
		if o.inode == inode && u.abandoned {
			changes = append(changes, u.last)
		}
	}
	t.mu.Unlock()
	if len(changes) == 0 {
		return nil
	}
	octx, cancel := t.tasks.Op(ctx)
	defer cancel()
	for _, over := range changes {
		select {
		case <-over:
		case <-octx.Done():
			return t.unanswered(ctx)
		}
	}
	return nil
}

// unanswered is the error of a caller with ctx that waits for a change no longer.
func (t *Table) unanswered(ctx context.Context) error {
	if err := ctx.Err(); err != nil {
		return err
	}
	return t.masters.GaveUp(context.DeadlineExceeded, dfserr.Errorf(dfserr.ErrUnavailable, "a change of locks has had no answer"))
}

// count returns how many locks an owner has, by the last answer, and whether a change is under way.
func (t *Table) count(o owner) (n int64, changing bool) {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.held[o.inode][o], t.queues[o] != nil
}

// record keeps how many locks an owner has now; false when the session they are in has been lost
// meanwhile.
func (t *Table) record(session *masters.Session, o owner, n int64) bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.masters.Session() != session {
		return false
	}
	of := t.held[o.inode]
	switch {
	case n > 0 && of == nil:
		t.held[o.inode] = map[owner]int64{o: n}
	case n > 0:
		of[o] = n
	default:
		delete(of, o)
		if len(of) == 0 {
			delete(t.held, o.inode)
		}
	}
	t.tracked.Store(int64(len(t.held) + len(t.lost)))
	return true
}

// Lose is told that the session has been lost, and with it all locks.
func (t *Table) Lose() {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.losses++
	for inode := range t.held {
		t.lost[inode] = t.losses
	}
	clear(t.held)
	t.tracked.Store(int64(len(t.lost)))
}

// Forget is told that this client has closed its last handle of a file.
func (t *Table) Forget(inode dfs.InodeID) {
	t.mu.Lock()
	defer t.mu.Unlock()
	delete(t.lost, inode)
	t.tracked.Store(int64(len(t.held) + len(t.lost)))
}
