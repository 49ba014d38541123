package lockwait

import (
	"cmp"
	"time"

	"dfs/internal/dfs"
	"dfs/master/internal/state/locks"
)

// The wait-for graph leads from a waiter to the locks that block it, and from each lock to the
// waiters of its owner or process. A walk passes over a file's locks and queue once for each
// distinct request that it meets, however many waiters make that request.

// party is a lock owner or a process. It has no padding, so it is quick to hash.
type party struct {
	session dfs.SessionID
	id      uint64
	kind    uint64 // the locks.Kind of an owner, or processParty
}

const processParty = 2

// partiesOf returns the owner of a lock, and its process.
func partiesOf(k locks.Kind, l *locks.Lock) [2]party {
	return [2]party{{l.Owner.Session, l.Owner.ID, uint64(k)}, {l.Owner.Session, uint64(l.PID), processParty}}
}

// scope says which waits a walk follows.
type scope uint8

const (
	posixOwners    scope = iota // of owners, for held and reserved locks
	knownProcesses              // also of processes, and also for earlier waiters
	allProcesses                // the same, and a client's unknown processes count as one
)

// request is what waiters have in common that are blocked by the same locks.
type request struct {
	inode       dfs.InodeID
	kind        locks.Kind
	mode        locks.Mode
	first, last int64
}

func (w *Waiter) request() request {
	return request{w.inode, w.kind, w.want.Mode, w.want.First, w.want.Last}
}

// conflicts reports whether two waiters for one file exclude one another.
func (w *Waiter) conflicts(o *Waiter) bool { return w.kind == o.kind && w.want.Conflicts(&o.want) }

// graph answers questions while Queues.mu is held. It reads each file's locks once, and makes each
// walk once. After an error, its answers are void.
type graph struct {
	q       *Queues
	now     time.Time
	records map[dfs.InodeID]*locks.Record
	walks   map[origin]map[*Waiter]bool
	err     error
}

// origin identifies a walk.
type origin struct {
	from  *Waiter
	scope scope
}

func (q *Queues) graphLocked() *graph {
	return &graph{q: q, now: time.Now(), records: map[dfs.InodeID]*locks.Record{}, walks: map[origin]map[*Waiter]bool{}}
}

func (g *graph) held(inode dfs.InodeID) *locks.Record {
	if g.records[inode] == nil {
		r, err := g.q.readLocks(inode)
		g.records[inode], g.err = &r, cmp.Or(g.err, err)
	}
	return g.records[inode]
}

// wakeIfFree wakes a waiter unless it must yield to a held lock, a reservation or an earlier
// waiter.
func (g *graph) wakeIfFree(w *Waiter) {
	w.behind = nil
	if w.woken || g.held(w.inode).Conflict(w.kind, &w.want) != nil || g.isReservedFrom(w) {
		return
	}
	if w.behind = g.firstUnpassed(w); w.behind == nil && g.err == nil {
		w.woken = true
		close(w.news)
	}
}

// isReservedFrom reports whether w conflicts with a woken waiter.
func (g *graph) isReservedFrom(w *Waiter) bool {
	for _, o := range g.q.files[w.inode] {
		if o.woken && o.conflicts(w) {
			return true
		}
	}
	return false
}

// firstUnpassed returns the first earlier waiter that conflicts with w and that w may not pass, or
// nil.
func (g *graph) firstUnpassed(w *Waiter) *Waiter {
	var passed *Waiter
	for _, o := range g.q.files[w.inode] {
		switch {
		case o == w:
			return nil
		case o.woken || !o.conflicts(w):
		case passed != nil && (o.conflicts(passed) || o.request() == passed.request()): // It waits for the same locks.
		case g.mayPass(w, o):
			passed = o
		default:
			return o
		}
	}
	return nil
}

// mayPass reports whether w may pass the earlier waiter o. It may if it has waited long enough, or
// if o waits directly or indirectly for w's owner or process, so that waiting would deadlock.
func (g *graph) mayPass(w, o *Waiter) bool {
	switch waited := g.now.Sub(w.arrived); {
	case waited > passAfter:
		return true
	case waited > PassUnseen:
		return g.awaited(o, allProcesses)[w]
	}
	return g.awaited(o, knownProcesses)[w]
}

// isDeadlocked reports whether a waiter is on a cycle of lock owners. As in fcntl(2), only POSIX
// locks have deadlock detection.
func (g *graph) isDeadlocked(w *Waiter) bool {
	return w.kind == locks.Posix && !w.woken && g.awaited(w, posixOwners)[w]
}

// awaited returns the waiters whose owners or processes a waiter waits for, directly or indirectly.
func (g *graph) awaited(from *Waiter, s scope) map[*Waiter]bool {
	if found, ok := g.walks[origin{from, s}]; ok {
		return found
	}
	k := walk{g: g, scope: s, todo: []*Waiter{from}, found: map[*Waiter]bool{}, parties: map[party]bool{}, covered: map[request]int{}}
	for len(k.todo) > 0 {
		w := k.todo[len(k.todo)-1]
		k.todo = k.todo[:len(k.todo)-1]
		k.follow(w)
	}
	g.walks[origin{from, s}] = k.found
	return k.found
}

// walk is the state of one search of the graph.
type walk struct {
	g       *graph
	scope   scope
	todo    []*Waiter
	found   map[*Waiter]bool
	parties map[party]bool  // those whose waiters are in found
	covered map[request]int // the position in the queue up to which follow has examined it
}

// follow reaches the locks and requests that block a waiter. It skips those that an earlier call
// has examined for the same request.
func (k *walk) follow(w *Waiter) {
	anyone, own, complete := w.want, partiesOf(w.kind, &w.want)[0], true
	anyone.Owner = locks.Owner{}
	examine := func(l *locks.Lock) {
		switch {
		case !l.Conflicts(&anyone):
		case l.Owner != w.want.Owner:
			k.reach(w.kind, l)
		case !k.parties[own]: // The lock blocks the same request of another owner.
			complete = false
		}
	}
	queue := k.g.q.files[w.inode]
	next, again := k.covered[w.request()]
	if !again {
		held := k.g.held(w.inode).Of(w.kind)
		for i := range held {
			examine(&held[i])
		}
		for _, o := range queue {
			if o.woken && o.kind == w.kind {
				examine(&o.want)
			}
		}
	}
	for ; k.scope != posixOwners && queue[next].number < w.number; next++ {
		if queue[next].kind == w.kind {
			examine(&queue[next].want)
		}
	}
	if complete {
		k.covered[w.request()] = next
	}
}

// reach finds the waiters of a lock's owner and process.
func (k *walk) reach(kind locks.Kind, l *locks.Lock) {
	for _, p := range partiesOf(kind, l) {
		if p.kind == processParty && (k.scope == posixOwners || k.scope == knownProcesses && l.PID == 0) {
			continue
		}
		waiters := k.g.q.parties[p]
		if waiters == nil || k.parties[p] {
			continue
		}
		k.parties[p] = true
		for _, w := range waiters.Members() {
			if !k.found[w] && !w.woken {
				k.todo = append(k.todo, w)
			}
			k.found[w] = true
		}
	}
}
