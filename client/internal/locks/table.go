// Package locks is the client side of flock and fcntl locks, which the masters hold for the
// client's session (docs/design/locks.md). It serializes each owner's requests, and waits in the
// leader's queues. It ensures that no change made under a lock takes effect once another client may
// hold that lock. The package is implementation.
//
// All types are safe for concurrent use, and their mutexes are leaves. Each lock request runs in
// its own goroutine of the client's task group.
package locks

import (
	"context"
	"sync"
	"sync/atomic"
	"time"

	"github.com/hashicorp/go-hclog"

	"dfs/client/internal/masters"
	"dfs/internal/async"
	"dfs/internal/dfs"
	"dfs/internal/dfserr"
	"dfs/internal/statefile"
)

// These bound the client's concurrent lock waits at the leader; further ones queue locally. A
// connection carries a limited number of calls, and an unlock must always get through.
const (
	waitsMax     = 3072
	fileWaitsMax = 2048
)

// Table tracks the locks of the client's session, and the locks that it has lost.
type Table struct {
	masters     *masters.Conn
	tasks       *async.Group
	log         hclog.Logger
	callTimeout time.Duration
	waits       chan struct{}                 // semaphore for waits at the leader
	fileWaits   async.KeyedLocks[dfs.InodeID] // the same for each file; taken first

	// tracked counts the files in held and lost. While it is 0, writes have nothing to check.
	tracked atomic.Int64

	mu     sync.Mutex
	closed bool                            // guarded by mu: no new goroutines
	held   map[dfs.InodeID]map[owner]int64 // guarded by mu: lock counts in the current session; no zero or empty entries
	lost   map[dfs.InodeID]uint64          // guarded by mu: value of losses when the file last lost locks
	losses uint64                          // guarded by mu: number of lost sessions
	queues map[owner]*ownerQueue           // guarded by mu: owners with requests in flight
	saved  *statefile.Map                  // guarded by mu: the files in held and lost; nil without a state file
}

// owner identifies a lock owner by file, number and kind of lock. With leaving, it identifies a
// wait entry that is being removed.
type owner struct {
	inode          dfs.InodeID
	number         uint64
	posix, leaving bool
}

// ownerQueue serializes one owner's requests. Table.mu guards it.
type ownerQueue struct {
	last      chan struct{} // closed when the latest request has ended
	abandoned bool          // a caller returned before its request ended
}

// New returns a Table without locks. callTimeout bounds one attempt of a call.
func New(m *masters.Conn, tasks *async.Group, log hclog.Logger, callTimeout time.Duration) *Table {
	return &Table{
		masters: m, tasks: tasks, log: log, callTimeout: callTimeout, waits: make(chan struct{}, waitsMax),
		fileWaits: async.KeyedLocks[dfs.InodeID]{Capacity: fileWaitsMax},
		held:      map[dfs.InodeID]map[owner]int64{}, lost: map[dfs.InodeID]uint64{}, queues: map[owner]*ownerQueue{},
	}
}

// enqueue runs f in a goroutine after all the owner's earlier requests have ended. It returns false
// if the client is closed.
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

// Stop rejects new requests, and reports whether the client holds locks.
func (t *Table) Stop() (some bool) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.closed = true
	return len(t.held) > 0
}

// abandon records that a caller has stopped waiting for the owner's request in flight.
func (t *Table) abandon(o owner) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if u := t.queues[o]; u != nil {
		u.abandoned = true
	}
}

// AwaitAbandoned waits until the abandoned lock requests on a file have ended, including removals
// of wait entries.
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

// unanswered returns the error for a caller that stops waiting for a request.
func (t *Table) unanswered(ctx context.Context) error {
	if err := ctx.Err(); err != nil {
		return err
	}
	return t.masters.GaveUp(context.DeadlineExceeded, dfserr.Errorf(dfserr.ErrUnavailable, "a lock request got no reply"))
}

// count returns an owner's number of locks as of the last reply, and whether a request is in
// flight.
func (t *Table) count(o owner) (n int64, changing bool) {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.held[o.inode][o], t.queues[o] != nil
}

// record stores an owner's number of locks. It returns false if their session has been lost
// meanwhile.
func (t *Table) record(session *masters.Session, o owner, n int64) bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.masters.Session() != session {
		return false
	}
	t.recordLocked(o, n)
	return true
}

func (t *Table) recordLocked(o owner, n int64) {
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
	t.changedLocked(o.inode)
}

// changedLocked follows each change of a file's entries in held and lost.
func (t *Table) changedLocked(inode dfs.InodeID) {
	t.tracked.Store(int64(len(t.held) + len(t.lost)))
	switch { // the loss is written first, so that a successor never finds neither
	case t.saved == nil:
	case len(t.held[inode]) > 0:
		t.saved.Put(inode, t.lost[inode], 1)
	case t.lost[inode] > 0:
		t.saved.Put(inode, t.lost[inode], 0)
	default:
		t.saved.Delete(inode)
	}
}

// Lose handles the loss of the session, and with it of all locks.
func (t *Table) Lose() {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.losses++
	for inode := range t.held {
		t.lost[inode] = t.losses
		delete(t.held, inode)
		t.changedLocked(inode)
	}
}

// Forget drops the record of lost locks after the client has closed its last handle on a file.
func (t *Table) Forget(inode dfs.InodeID) {
	t.mu.Lock()
	defer t.mu.Unlock()
	delete(t.lost, inode)
	t.changedLocked(inode)
}
