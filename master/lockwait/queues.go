package lockwait

import (
	"context"
	"slices"
	"sync"
	"time"

	"dfs/internal/dfs"
	"dfs/internal/dfserr"
	"dfs/master/locks"
)

// Queues holds the waiters for locks. Held locks are in the Raft state, but waiters are soft
// state: after a change of leaders the clients queue up again.
//
// A file's waiters are in order of arrival. A waiter is woken when its request conflicts with no
// held lock, no reservation and no earlier waiter. It then tries the lock with an ordinary command,
// and until then the range is reserved for it. So no waiter starves, and only commands grant locks.
//
// Queue order must not cause a deadlock, so a waiter passes an earlier one that waits for it,
// directly or indirectly (mayPassLocked). That is decided by lock owners and processes. A client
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

	mu     sync.Mutex
	files  map[dfs.InodeID][]*Waiter // guarded by mu; none is empty
	places map[Place]*Waiter         // guarded by mu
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
	arrived      time.Time
	seen         time.Time // when its last AwaitLock call ended
	calls        int       // AwaitLock calls in progress
	woken        bool      // it may try the lock, which is reserved for it
	sessionEnded bool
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
		files: map[dfs.InodeID][]*Waiter{}, places: map[Place]*Waiter{},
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
		q.files[inode] = append(q.files[inode], w)
		q.places[place] = w
	}
	deadlock, err := q.deadlockLocked(w)
	if err == nil && deadlock {
		err = dfserr.Errorf(dfserr.ErrDeadlock, "bytes %d to %d of inode %d", want.First, want.Last, inode)
	}
	if err == nil {
		err = q.advanceLocked(inode)
	}
	if err != nil {
		q.removeLocked(w)
		q.tryAdvanceLocked(inode)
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
		q.removeLocked(w)
		q.tryAdvanceLocked(w.inode)
	}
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
func (q *Queues) Changed(inode dfs.InodeID) {
	q.mu.Lock()
	defer q.mu.Unlock()
	q.tryAdvanceLocked(inode)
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
		q.tryAdvanceLocked(inode)
	}
}

// Sweep drops the places that no call has used recently, and lets waiters pass that have waited
// long enough.
func (q *Queues) Sweep(now time.Time) {
	q.mu.Lock()
	defer q.mu.Unlock()
	for _, w := range q.places {
		if w.calls == 0 && now.Sub(w.seen) > Grace {
			q.removeLocked(w)
		}
	}
	for inode := range q.files {
		q.tryAdvanceLocked(inode)
	}
}

func (q *Queues) removeLocked(w *Waiter) {
	delete(q.places, w.place)
	rest := slices.DeleteFunc(q.files[w.inode], func(o *Waiter) bool { return o == w })
	if len(rest) == 0 {
		delete(q.files, w.inode)
		return
	}
	q.files[w.inode] = rest
}

// tryAdvanceLocked is advanceLocked without the error. If the state cannot be read the waiters keep
// waiting, and the failure stops the process elsewhere.
func (q *Queues) tryAdvanceLocked(inode dfs.InodeID) { _ = q.advanceLocked(inode) }

// advanceLocked wakes the waiters of a file that may now try their locks.
func (q *Queues) advanceLocked(inode dfs.InodeID) error {
	queue := q.files[inode]
	if len(queue) == 0 {
		return nil
	}
	r, err := q.readLocks(inode)
	if err != nil {
		return err
	}
	now := time.Now()
	for i, w := range queue {
		if w.woken || r.Conflict(w.kind, &w.want) != nil {
			continue
		}
		held, err := q.heldBackLocked(w, queue[:i], now)
		if err != nil {
			return err
		}
		if !held {
			w.woken = true
			close(w.news)
		}
	}
	return nil
}

// IsReserved reports whether a lock must be refused even if no held lock conflicts with it. That is
// so if it is reserved for a woken waiter or, for a caller that is prepared to wait, if an earlier
// waiter wants it.
func (q *Queues) IsReserved(place Place, inode dfs.InodeID, k locks.Kind, want locks.Lock, patient bool) (bool, error) {
	q.mu.Lock()
	defer q.mu.Unlock()
	queue := q.files[inode]
	if len(queue) == 0 {
		return false, nil
	}
	now := time.Now()
	w := q.places[place]
	if w == nil || w.inode != inode {
		w = &Waiter{place: place, inode: inode, kind: k, want: want, arrived: now}
	}
	if w.woken {
		return false, nil
	}
	var before []*Waiter
	if patient {
		before = queue
		if i := slices.Index(queue, w); i >= 0 {
			before = queue[:i]
		}
	}
	return q.heldBackLocked(w, before, now)
}

// heldBackLocked reports whether w must yield to a woken waiter or to one in before.
func (q *Queues) heldBackLocked(w *Waiter, before []*Waiter, now time.Time) (bool, error) {
	for _, o := range q.files[w.inode] {
		if o.woken && o != w && o.kind == w.kind && o.want.Conflicts(&w.want) {
			return true, nil
		}
	}
	for _, o := range before {
		if o.woken || o.kind != w.kind || !o.want.Conflicts(&w.want) {
			continue
		}
		pass, err := q.mayPassLocked(w, o, now)
		if err != nil || !pass {
			return err == nil, err
		}
	}
	return false, nil
}

// mayPassLocked reports whether w may pass the earlier waiter o. It may if it has waited long
// enough, or if o waits directly or indirectly for w's owner or process, so that waiting would
// deadlock.
func (q *Queues) mayPassLocked(w, o *Waiter, now time.Time) (bool, error) {
	waited := now.Sub(w.arrived)
	if waited > passAfter {
		return true, nil
	}
	// same reports whether two locks belong to one process, as far as is known.
	same := func(a, b *locks.Lock) bool {
		return a.PID == b.PID && a.Owner.Session == b.Owner.Session && (a.PID != 0 || waited > PassUnseen)
	}
	return q.reachesLocked(o, func(k locks.Kind, l *locks.Lock) bool {
		return k == w.kind && l.Owner == w.want.Owner || same(l, &w.want)
	}, same)
}

// deadlockLocked reports whether a waiter is on a cycle in the wait-for graph of lock owners. As in
// fcntl(2), only POSIX locks have deadlock detection.
func (q *Queues) deadlockLocked(w *Waiter) (bool, error) {
	if w.kind != locks.Posix {
		return false, nil
	}
	return q.reachesLocked(w, func(k locks.Kind, l *locks.Lock) bool { return k == locks.Posix && l.Owner == w.want.Owner }, nil)
}

// reachesLocked walks the wait-for graph from a waiter, and reports whether it reaches a held or
// reserved lock that satisfies is. If same is not nil, it identifies the locks of one process. The
// walk then covers both kinds of locks, treats all owners of a process as one, and also follows
// waits for earlier waiters.
func (q *Queues) reachesLocked(from *Waiter, is func(locks.Kind, *locks.Lock) bool, same func(a, b *locks.Lock) bool) (bool, error) {
	wide := same != nil
	seen := map[*Waiter]bool{from: true}
	for todo := []*Waiter{from}; len(todo) > 0; {
		w := todo[len(todo)-1]
		todo = todo[:len(todo)-1]
		blockers, err := q.blockersLocked(w, wide)
		if err != nil {
			return false, err
		}
		for i := range blockers {
			b := &blockers[i]
			if is(w.kind, b) {
				return true, nil
			}
			for _, next := range q.places {
				owns := next.kind == w.kind && next.want.Owner == b.Owner || wide && same(&next.want, b)
				if owns && !next.woken && !seen[next] && (wide || next.kind == locks.Posix) {
					seen[next] = true
					todo = append(todo, next)
				}
			}
		}
	}
	return false, nil
}

// blockersLocked returns the held or reserved locks that a waiter waits for. With wide it adds the
// requests of earlier waiters.
func (q *Queues) blockersLocked(w *Waiter, wide bool) ([]locks.Lock, error) {
	r, err := q.readLocks(w.inode)
	if err != nil {
		return nil, err
	}
	var out []locks.Lock
	for _, l := range r.Of(w.kind) {
		if l.Conflicts(&w.want) {
			out = append(out, l)
		}
	}
	first := true
	for _, o := range q.files[w.inode] {
		if o == w {
			first = false
			continue
		}
		if o.kind == w.kind && o.want.Conflicts(&w.want) && (o.woken || wide && first) {
			out = append(out, o.want)
		}
	}
	return out, nil
}

// QueryHolders waits until each session with a conflicting lock has released the locks that none of
// its programs holds any more. A non-blocking attempt needs this, so that a program that has seen a
// file's last close return finds the file unlocked. Waiters are woken anyway. asked lists the locks
// that conflicted.
func (q *Queues) QueryHolders(ctx context.Context, place Place, inode dfs.InodeID, k locks.Kind, want *locks.Lock) (asked []locks.Lock, err error) {
	asked, err = q.conflicts(place, inode, k, want)
	if err != nil || len(asked) == 0 {
		return nil, err
	}
	timeout := time.NewTimer(lockQueryTimeout)
	defer timeout.Stop()
	for _, over := range q.Queries.ask(inode, asked) {
		select {
		case <-over:
		case <-timeout.C:
			return asked, nil
		case <-ctx.Done():
			return nil, ctx.Err()
		}
	}
	return asked, nil
}

// conflicts returns the held or reserved locks that would block a request now.
func (q *Queues) conflicts(place Place, inode dfs.InodeID, k locks.Kind, want *locks.Lock) (list []locks.Lock, err error) {
	q.mu.Lock()
	defer q.mu.Unlock()
	r, err := q.readLocks(inode)
	if err != nil {
		return nil, err
	}
	for _, l := range r.Of(k) {
		if l.Conflicts(want) {
			list = append(list, l)
		}
	}
	for _, o := range q.files[inode] {
		if o.woken && o.kind == k && o.place != place && o.want.Conflicts(want) {
			list = append(list, o.want)
		}
	}
	return list, nil
}

// StillConflicts reports whether the refusal of a non-blocking lock request is final. asked lists
// the locks whose holders QueryHolders asked before the attempt, and the refusal is final if one of
// them still conflicts. Otherwise the conflicting lock appeared after the query and may have no
// holder, for example after a late request from a killed process, so the client should try again.
func (q *Queues) StillConflicts(asked []locks.Lock, place Place, inode dfs.InodeID, k locks.Kind, want *locks.Lock) (bool, error) {
	now, err := q.conflicts(place, inode, k, want)
	return slices.ContainsFunc(now, func(l locks.Lock) bool { return slices.Contains(asked, l) }), err
}
