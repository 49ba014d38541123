// Package coherence tracks the cache leases and delegations that the leader has granted in one
// term, and the replies that must wait until a recall has finished. It is part of the master's
// implementation.
//
//   - A cache lease lets a session serve an inode's attributes and, for a directory, its dentries
//     from memory (docs/design/caching.md). Many sessions may hold one on the same inode.
//     The leader recalls it after a change is applied. It ends at the latest when its holder can no
//     longer trust its cache.
//   - A delegation lets one session use write-back on a file or a directory
//     (docs/design/delegations.md). It is also recorded in the replicated
//     state. Its holder flushes its pending changes before the leader answers another session. The
//     leader fences a holder that does not respond.
//
// Both depend on the session's keep-alive stream: all grants to a session lapse dfs.CacheWait after
// its last keep-alive message that the leader answered. Recalls travel on the same stream (see
// Notifications).
//
// The package has no clock: now is an argument, and must never decrease. It reads no replicated
// state, makes no RPCs and starts no goroutines; the master does all that between calls to a Table.
// Table.mu is the only mutex and is a leaf: the package calls nothing while it holds it. Raft's
// goroutine takes it for each command.
//
// Memory is bounded by [Limits], and by the limit on the records of recently changed inodes. No
// call but Trusting walks over all sessions or all delegations, except once at the end of the grace
// period.
package coherence

import (
	"cmp"
	"maps"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"dfs/internal/async"
	"dfs/internal/dfs"
	"dfs/internal/dfserr"
	"dfs/internal/smallset"
)

// ConfirmTimeout is how long a session may take to confirm a recall and still have its trust period
// renewed. A change therefore waits at most ConfirmTimeout plus dfs.CacheWait, which is 3 s.
const ConfirmTimeout = 200 * time.Millisecond

// Limits bounds a Table's memory. A zero field means the default.
type Limits struct {
	Leases      int // of all sessions together, at about 200 bytes each
	Delegations int // of all sessions together; it also bounds the recently requested inodes
}

// The defaults of Limits.
const (
	DefaultLeases      = 1 << 19
	DefaultDelegations = 1 << 16
)

// Table holds the leases and delegations of one term. All methods are safe for concurrent use.
type Table struct {
	began   time.Time
	prior   PriorTerm
	limits  Limits
	ready   chan struct{} // closed when no session can trust a lease from an earlier term
	blocked atomic.Int64  // number of inodes that block replies

	mu                  sync.Mutex
	sessions            map[dfs.SessionID]*session                   // guarded by mu: sessions that have attached a stream
	unreconnected       map[dfs.SessionID]chan struct{}              // guarded by mu: sessions that may hold leases from an earlier term; nil once ready
	grace               graceChanges                                 // guarded by mu
	inodes              map[dfs.InodeID]*inode                       // guarded by mu: inodes that are leased, under recall, or being truncated
	leases              int                                          // guarded by mu
	kernelNames         kernelNameSet                                // guarded by mu: at most maxKernelNames per session
	withheld            map[dfs.InodeID][]dfs.SessionID              // guarded by mu: the exempt session of each active Withhold
	delegations         map[dfs.InodeID]*Delegation                  // guarded by mu: at most limits.Delegations
	delegationsOf       map[dfs.SessionID]*smallset.Set[*Delegation] // guarded by mu: the same, by holder; no set is empty
	expiries            expiryHeap                                   // guarded by mu: includes every session with an unconfirmed recall
	requested           recentRequests                               // guarded by mu
	changed             recentChanges                                // guarded by mu
	waits               map[dfs.Index]*Wait                          // guarded by mu: by the command whose reply is blocked
	waited              []dfs.Index                                  // guarded by mu: commands that had a Wait, ascending; Recalled trims finished ones
	last                dfs.Index                                    // guarded by mu: the last command passed to Changed
	truncations         map[dfs.Index]dfs.InodeID                    // guarded by mu: truncations in progress, by command
	finishedTruncations []uint64                                     // guarded by mu: finished, but not yet recorded in the state
}

// session holds one session's leases and its pending notifications.
type session struct {
	stream            uint64    // number of its keep-alive stream
	renewedAt         time.Time // arrival of the last keep-alive message that was or will be answered
	leases            map[dfs.InodeID]struct{}
	order             []dfs.InodeID            // leases, oldest first; may include ended ones
	recalls           map[dfs.InodeID]struct{} // not yet confirmed
	inExpiries        bool                     // it has an entry in Table.expiries
	queue             []dfs.InodeID            // recalls not yet sent
	queueAt           time.Time                // when queue became non-empty
	sent              []batch                  // recalls sent but not yet confirmed, in order
	number            uint64                   // of the last batch
	accesses          map[dfs.InodeID]int64    // access times not yet sent; at most maxPendingAccesses
	delegationRecalls []ID                     // delegation recalls not yet sent
	names             []dfs.InodeID            // kernel name invalidations not yet sent
	wake              chan struct{}            // holds one token when there is something to send
}

// batch is a group of lease recalls that were sent in one message.
type batch struct {
	number uint64
	inodes []dfs.InodeID
	at     time.Time // when the oldest of these recalls began
}

// oldestUnconfirmed returns the start time of the oldest recall that the session has not confirmed.
func (s *session) oldestUnconfirmed() (at time.Time, owes bool) {
	switch {
	case len(s.sent) > 0:
		return s.sent[0].at, true
	case len(s.queue) > 0:
		return s.queueAt, true
	}
	return time.Time{}, false
}

func (s *session) lapsed(now time.Time) bool { return now.Sub(s.renewedAt) > dfs.CacheWait }

// notify wakes the session's stream so that it sends pending notifications.
func (s *session) notify() {
	async.Wake(s.wake)
}

// New returns the table for a term that begins now.
func New(f PriorTerm, limits Limits, now time.Time) *Table {
	limits = Limits{Leases: cmp.Or(limits.Leases, DefaultLeases), Delegations: cmp.Or(limits.Delegations, DefaultDelegations)}
	t := &Table{
		began: now, prior: f, ready: make(chan struct{}), sessions: map[dfs.SessionID]*session{}, unreconnected: map[dfs.SessionID]chan struct{}{},
		grace: newGraceChanges(), inodes: map[dfs.InodeID]*inode{}, delegations: map[dfs.InodeID]*Delegation{},
		requested: newRecentRequests(limits.Delegations, now), changed: newRecentChanges(),
		limits: limits, delegationsOf: map[dfs.SessionID]*smallset.Set[*Delegation]{},
		waits: map[dfs.Index]*Wait{}, last: f.Last, truncations: map[dfs.Index]dfs.InodeID{},
		kernelNames: kernelNameSet{byDir: map[dfs.InodeID]map[dfs.SessionID]*kernelName{}, count: map[dfs.SessionID]int{}},
		withheld:    map[dfs.InodeID][]dfs.SessionID{},
	}
	for _, id := range f.Sessions {
		t.unreconnected[id] = make(chan struct{})
	}
	t.clearPriorLeasesLocked(0)
	return t
}

// Attach starts a keep-alive stream for a session, which holds no leases at that point. Only the
// session's highest-numbered stream is valid; a late one gets ErrBusy. named lists the delegations
// under which the session has pending changes; they end when the session returns them. Attach
// refuses those that another session holds or that are being fenced, and ends all of the session's
// other delegations. wake receives a token when there are Notifications to send.
//
// The caller must check that the replicated state records each named delegation, both before and
// after the call, and pass those that fail the second check to Returned.
func (t *Table) Attach(id dfs.SessionID, stream uint64, named []ID, now time.Time) (wake <-chan struct{}, refused []ID, err error) {
	t.mu.Lock()
	defer t.mu.Unlock()
	s := t.sessions[id]
	if s == nil {
		s = &session{leases: map[dfs.InodeID]struct{}{}, recalls: map[dfs.InodeID]struct{}{}}
	}
	if stream <= s.stream {
		return nil, nil, dfserr.Errorf(dfserr.ErrBusy, "keep-alive stream %d of session %d comes after stream %d", stream, id, s.stream)
	}
	t.sessions[id] = s
	t.dropLeasesLocked(id, s)
	s.stream, s.renewedAt, s.wake, s.delegationRecalls = stream, now, make(chan struct{}, 1), nil
	refused = t.resumeLocked(id, named, now)
	t.clearPriorLeasesLocked(id)
	return s.wake, refused, nil
}

// KeepAlive processes a keep-alive message that confirms all recalls up to recalled. If the session
// asks for a reply, the result says whether to send one, which renews the session's trust period.
// The leader does not reply while a recall is overdue, because the session may not be receiving its
// messages. ErrBusy means that the stream was replaced or never confirms recalls; the caller must
// close it.
func (t *Table) KeepAlive(id dfs.SessionID, stream, recalled uint64, asks bool, now time.Time) (answer bool, err error) {
	t.mu.Lock()
	defer t.mu.Unlock()
	s := t.sessionOnStreamLocked(id, stream)
	if s == nil {
		return false, dfserr.Errorf(dfserr.ErrBusy, "keep-alive stream %d of session %d has been replaced", stream, id)
	}
	if s.lapsed(now) {
		t.dropLeasesLocked(id, s) // the client detects the lapse itself when the reply arrives
	}
	for len(s.sent) > 0 && s.sent[0].number <= recalled {
		for _, ino := range s.sent[0].inodes {
			t.confirmLocked(id, s, ino)
		}
		s.sent = s.sent[1:]
	}
	switch since, owes := s.oldestUnconfirmed(); {
	case owes && now.Sub(since) > dfs.CacheWait:
		return false, dfserr.Errorf(dfserr.ErrBusy, "session %d does not acknowledge recalls", id)
	case !asks || owes && now.Sub(since) > ConfirmTimeout:
		return false, nil
	}
	s.renewedAt = now
	return true, nil
}

// Notifications is what the leader has to send on a session's keep-alive stream.
type Notifications struct {
	Accesses    []Access
	Delegations []ID          // delegations that the session must return
	Names       []dfs.InodeID // directories whose names the session's kernel must forget
	Recall      uint64        // recall number, 0 for none; confirming it confirms all earlier ones
	Inodes      []dfs.InodeID // inodes whose leases are recalled
}

// TakeNotifications returns the pending notifications of a stream and marks them as sent. It
// returns none if the stream was replaced.
func (t *Table) TakeNotifications(id dfs.SessionID, stream uint64) (n Notifications) {
	t.mu.Lock()
	defer t.mu.Unlock()
	s := t.sessionOnStreamLocked(id, stream)
	if s == nil {
		return Notifications{}
	}
	for ino, at := range s.accesses {
		n.Accesses = append(n.Accesses, Access{ino, at})
	}
	n.Delegations, n.Names, n.Inodes = s.delegationRecalls, s.names, s.queue
	s.accesses, s.delegationRecalls, s.names, s.queue = nil, nil, nil, nil
	if len(n.Inodes) > 0 {
		s.number++
		n.Recall = s.number
		s.sent = append(s.sent, batch{s.number, n.Inodes, s.queueAt})
	}
	return n
}

// EndSession removes a session. Its delegations stay until another request recalls them, because
// writes that the session has sent may still arrive.
func (t *Table) EndSession(id dfs.SessionID) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if s := t.sessions[id]; s != nil {
		t.dropLeasesLocked(id, s)
		delete(t.sessions, id)
	}
	t.clearPriorLeasesLocked(id)
}

// sessionOnStreamLocked returns the session if stream is its current stream, and otherwise nil.
func (t *Table) sessionOnStreamLocked(id dfs.SessionID, stream uint64) *session {
	if s := t.sessions[id]; s != nil && s.stream == stream {
		return s
	}
	return nil
}

// HasSession reports whether a session has attached a stream in this term and has not ended.
func (t *Table) HasSession(id dfs.SessionID) bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.sessions[id] != nil
}

// OnStream reports whether stream is the session's current stream and its trust period has not
// lapsed.
func (t *Table) OnStream(id dfs.SessionID, stream uint64, now time.Time) bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	s := t.sessionOnStreamLocked(id, stream)
	return s != nil && !s.lapsed(now)
}

// Counts holds a Table's metrics, for tests and reports.
type Counts struct {
	Leases, Delegations int
	Blocked             int // inodes that block replies
	Waits               int // commands whose replies are blocked
}

// Counts returns the current metrics.
func (t *Table) Counts() Counts {
	t.mu.Lock()
	defer t.mu.Unlock()
	return Counts{Leases: t.leases, Delegations: len(t.delegations), Blocked: int(t.blocked.Load()), Waits: len(t.waits)}
}

// Trusting returns the sessions that may still trust their caches.
func (t *Table) Trusting(now time.Time) []dfs.SessionID {
	t.mu.Lock()
	defer t.mu.Unlock()
	list := slices.Collect(maps.Keys(t.unreconnected))
	for id, s := range t.sessions {
		if !s.lapsed(now) {
			list = append(list, id)
		}
	}
	return list
}

// trustLeftLocked returns an upper bound on how long a session may still trust its grants, from
// this term or an earlier one.
func (t *Table) trustLeftLocked(id dfs.SessionID, now time.Time) time.Duration {
	heardAt := t.began // the latest time at which the previous leader can have renewed it
	if s := t.sessions[id]; s != nil {
		heardAt = s.renewedAt
	} else if _, ok := t.unreconnected[id]; !ok {
		return 0
	}
	return max(0, heardAt.Add(dfs.CacheWait).Sub(now))
}

func without(list []dfs.SessionID, id dfs.SessionID) []dfs.SessionID {
	if i := slices.Index(list, id); i >= 0 {
		return slices.Delete(list, i, i+1)
	}
	return list
}
