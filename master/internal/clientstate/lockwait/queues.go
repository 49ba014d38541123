package lockwait

import (
	"cmp"
	"slices"
	"sync"
	"time"

	"dfs/internal/dfs"
	"dfs/internal/dfserr"
	"dfs/internal/smallset"
	"dfs/master/internal/state/locks"
)

// Queues holds the waiters for locks. Held locks are in the Raft state, but waiters are soft
// state: after a change of leaders the clients queue up again.
//
// A file's waiters are in order of arrival. A waiter is woken when its request conflicts with no
// held lock, no reservation and no earlier waiter. It then tries the lock with an ordinary command,
// and until then the range is reserved for it. So no waiter starves, and only commands grant locks.
//
// Queue order must not cause a deadlock, so a waiter passes an earlier one that waits for it,
// directly or indirectly (graph.go). That is decided by lock owners and processes. A client
// may not know the process, for example as a mount in a container. After PassUnseen, all unknown
// processes of one client count as the same. Some dependencies stay invisible (a descriptor passed
// to another process), so after passAfter a waiter passes regardless.
//
// There is one waiter per waiting call, bounded per file. Queues.mu is held while the state is
// read, so each waiter sees a state at least as new as the previous waiter did. Of two owners that
// start to wait for each other, the second therefore detects the deadlock.
type Queues struct {
	// readLocks returns the locks held on a file in the latest applied state.
	readLocks func(inode dfs.InodeID) (locks.Record, error)

	Queries Queries

	mu       sync.Mutex
	files    map[dfs.InodeID][]*Waiter        // guarded by mu; none is empty
	places   map[Place]*Waiter                // guarded by mu
	parties  map[party]*smallset.Set[*Waiter] // guarded by mu; none is empty
	arrivals uint64                           // guarded by mu; the number of the latest waiter
}

// Place identifies a place in a queue by a session and its number for the wait.
type Place struct {
	Session dfs.SessionID
	Wait    uint64
}

// Waiter is a queued lock request. Queues.mu guards all fields but the first four.
type Waiter struct {
	place        Place
	inode        dfs.InodeID
	kind         locks.Kind
	want         locks.Lock
	number       uint64 // rises in the order of arrival
	arrived      time.Time
	seen         time.Time // when its last AwaitLock call ended
	calls        int       // AwaitLock calls in progress
	woken        bool      // it may try the lock, which is reserved for it
	sessionEnded bool
	gone         bool          // it has left the queue
	behind       *Waiter       // an earlier waiter that it may not pass; only Sweep checks that again
	news         chan struct{} // closed when woken or sessionEnded becomes true
}

// Times and bounds of waiting.
const (
	Hold         = 8 * time.Second  // how long one call waits
	Grace        = 3 * time.Second  // how long a place is kept between calls
	PassUnseen   = time.Second      // after this wait, a client's unknown processes count as one
	passAfter    = 30 * time.Second // after this wait, a waiter may pass earlier ones
	maxLockQueue = 4096             // waiters on one file
	SweepEvery   = time.Second
)

// NewQueues returns empty queues. look returns the locks on a file in the latest applied state.
func NewQueues(look func(dfs.InodeID) (locks.Record, error)) *Queues {
	return &Queues{
		readLocks: look, Queries: Queries{sessions: map[dfs.SessionID]*queriedSession{}},
		files: map[dfs.InodeID][]*Waiter{}, places: map[Place]*Waiter{}, parties: map[party]*smallset.Set[*Waiter]{},
	}
}

// Join queues a waiter, or finds its existing place, for one call. The call must end with EndCall.
// news is closed when the waiter is woken or its session ends. Join returns ErrDeadlock if the
// owner would wait for itself, and ErrNoLocks if the queue is full.
func (q *Queues) Join(place Place, inode dfs.InodeID, k locks.Kind, want locks.Lock) (w *Waiter, news <-chan struct{}, err error) {
	q.mu.Lock()
	defer q.mu.Unlock()
	w = q.places[place]
	if w != nil && (w.inode != inode || w.kind != k || w.want != want) {
		return nil, nil, dfserr.Errorf(dfserr.ErrInvalid, "queue position %d of session %d is for another lock", place.Wait, place.Session)
	}
	if w == nil {
		if len(q.files[inode]) >= maxLockQueue {
			return nil, nil, dfserr.Errorf(dfserr.ErrNoLocks, "%d requests are waiting for locks on inode %d, which is the limit",
				maxLockQueue, inode)
		}
		w = &Waiter{place: place, inode: inode, kind: k, want: want, arrived: time.Now(), news: make(chan struct{})}
		q.addLocked(w)
		q.places[place] = w
	}
	g := q.graphLocked()
	if g.isDeadlocked(w) {
		err = dfserr.Errorf(dfserr.ErrDeadlock, "bytes %d to %d of inode %d", want.First, want.Last, inode)
	} else if !w.isBehind() {
		g.wakeIfFree(w)
	}
	if err = cmp.Or(g.err, err); err != nil {
		q.leaveLocked(w)
		return nil, nil, err
	}
	w.calls++
	return w, w.news, nil
}

// EndCall ends a call that waited; the place is kept for Grace. It reports whether the waiter may
// try now, and whether its session has ended.
func (q *Queues) EndCall(w *Waiter) (called, over bool) {
	q.mu.Lock()
	defer q.mu.Unlock()
	w.calls--
	w.seen = time.Now()
	return w.woken, w.sessionEnded
}

// Leave gives up a place. It ignores an unknown one.
func (q *Queues) Leave(place Place) {
	q.mu.Lock()
	defer q.mu.Unlock()
	if w := q.places[place]; w != nil {
		q.leaveLocked(w)
	}
}

func (q *Queues) leaveLocked(w *Waiter) {
	q.removeLocked(w)
	q.advanceLocked(w.inode, w.want.First, w.want.Last)
}

// Tried records the outcome of a woken waiter's attempt. On success the waiter leaves the queue;
// otherwise it waits again.
func (q *Queues) Tried(place Place, granted bool) {
	q.mu.Lock()
	defer q.mu.Unlock()
	w := q.places[place]
	if w == nil {
		return
	}
	if granted {
		q.removeLocked(w)
		return
	}
	if w.woken && !w.sessionEnded {
		w.woken, w.news = false, make(chan struct{})
	}
}

// Changed wakes waiters after locks on a file were released or downgraded.
func (q *Queues) Changed(inode dfs.InodeID) { q.ChangedRange(inode, 0, locks.End) }

// ChangedRange is Changed for the bytes from first to last.
func (q *Queues) ChangedRange(inode dfs.InodeID, first, last int64) {
	q.mu.Lock()
	defer q.mu.Unlock()
	q.advanceLocked(inode, first, last)
}

// EndSession drops a session's waiters. Its locks are already gone from the state.
func (q *Queues) EndSession(id dfs.SessionID) {
	q.Queries.endSession(id)
	q.mu.Lock()
	defer q.mu.Unlock()
	for _, w := range q.places {
		if w.place.Session == id {
			q.removeLocked(w)
			w.sessionEnded = true
			if !w.woken {
				close(w.news)
			}
		}
	}
	for inode := range q.files {
		q.advanceLocked(inode, 0, locks.End)
	}
}

// Sweep drops the places that no call has used recently, and lets those waiters pass that have
// become entitled to it.
func (q *Queues) Sweep(now time.Time) {
	q.mu.Lock()
	defer q.mu.Unlock()
	for _, w := range q.places {
		if w.calls == 0 && now.Sub(w.seen) > Grace {
			q.removeLocked(w)
		}
	}
	for _, queue := range q.files {
		g := q.graphLocked()
		for _, w := range queue {
			if !w.isBehind() || g.mayPass(w, w.behind) {
				g.wakeIfFree(w)
			}
		}
	}
}

// addLocked puts a waiter at the end of its file's queue.
func (q *Queues) addLocked(w *Waiter) {
	q.arrivals++
	w.number = q.arrivals
	q.files[w.inode] = append(q.files[w.inode], w)
	for _, p := range partiesOf(w.kind, &w.want) {
		if q.parties[p] == nil {
			q.parties[p] = &smallset.Set[*Waiter]{}
		}
		q.parties[p].Add(w)
	}
}

// unlinkLocked undoes addLocked.
func (q *Queues) unlinkLocked(w *Waiter) {
	w.gone = true
	i := slices.Index(q.files[w.inode], w)
	if q.files[w.inode] = slices.Delete(q.files[w.inode], i, i+1); len(q.files[w.inode]) == 0 {
		delete(q.files, w.inode)
	}
	for _, p := range partiesOf(w.kind, &w.want) {
		if q.parties[p].Remove(w); q.parties[p].Len() == 0 {
			delete(q.parties, p)
		}
	}
}

func (q *Queues) removeLocked(w *Waiter) {
	delete(q.places, w.place)
	q.unlinkLocked(w)
}

// advanceLocked wakes the waiters for a range of a file that may now try their locks. If the state
// cannot be read the waiters keep waiting, and the failure stops the process elsewhere.
func (q *Queues) advanceLocked(inode dfs.InodeID, first, last int64) {
	g := q.graphLocked()
	for _, w := range q.files[inode] {
		if w.want.First <= last && first <= w.want.Last && !w.isBehind() {
			g.wakeIfFree(w)
		}
	}
}

// isBehind reports whether the waiter is known to wait for an earlier one.
func (w *Waiter) isBehind() bool { return w.behind != nil && !w.behind.gone }

// IsReserved reports whether a lock must be refused even if no held lock conflicts with it. That is
// so if it is reserved for a woken waiter or, for a caller that is prepared to wait, if an earlier
// waiter wants it.
func (q *Queues) IsReserved(place Place, inode dfs.InodeID, k locks.Kind, want locks.Lock, patient bool) (bool, error) {
	q.mu.Lock()
	defer q.mu.Unlock()
	if len(q.files[inode]) == 0 {
		return false, nil
	}
	w := q.places[place]
	if w == nil || w.inode != inode {
		w = &Waiter{place: place, inode: inode, kind: k, want: want, arrived: time.Now()}
		q.addLocked(w) // A walk finds only the waiters that are queued.
		defer q.unlinkLocked(w)
	}
	if w.woken {
		return false, nil
	}
	g := q.graphLocked()
	reserved := g.isReservedFrom(w) || patient && g.firstUnpassed(w) != nil
	return reserved, g.err
}
