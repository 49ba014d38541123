// Package rights remembers, for one reign of a master, what sessions may do without asking it, and
// which answers wait until that is over.
//
// There are two kinds:
//
//   - A lease lets a session answer from memory what an inode's attributes are and, of a directory,
//     what names in it stand for (docs/adr/0010-cache-leases.md). Many may have one. It is called
//     back after a change was applied, and ends at the latest when its holder cannot trust its
//     cache any more.
//   - A Right lets one session change an inode before the master knows: write a file, or change
//     names in a directory, behind (docs/adr/0022-write-behind.md, 0027-names-behind.md). It is in
//     the replicated state as well. Its holder finishes what it has begun before others are
//     answered; one that is silent is fenced first.
//
// Both depend on the same word of the session: dfs.CacheWait after the last message that was
// answered nothing that it was granted counts any more. What ends is told on the session's
// keep-alive stream (Take).
//
// The package has no clock: now is an argument, and never goes back. It reads no state, makes no
// calls and starts no goroutines; the master does that between two calls of a Table. Its one mutex
// is a leaf: nothing is called with it held. Raft's goroutine takes it for each command.
//
// Memory: at most maxLeases leases of about 200 bytes, MaxRights rights, and what the last changes
// and questions were about.
package rights

import (
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"dfs/internal/dfs"
	"dfs/internal/dfserr"
)

// ConfirmTimeout is how long a session may take to confirm a recall and still have its trust
// lengthened. A change waits at most that long and dfs.CacheWait: 3 s.
const ConfirmTimeout = 200 * time.Millisecond

// Table is the memory. All methods are safe for concurrent use.
type Table struct {
	began   time.Time
	prior   Former
	ready   chan struct{} // closed when no lease of an earlier reign can be trusted
	blocked atomic.Int64  // inodes about which answers wait

	mu                  sync.Mutex
	sessions            map[dfs.SessionID]*session      // guarded by mu: those that have had a stream
	unreconnected       map[dfs.SessionID]chan struct{} // guarded by mu: may have leases of an earlier reign, closed when that is over; nil once ready
	grace               graceChanges                    // guarded by mu
	inodes              map[dfs.InodeID]*inode          // guarded by mu: with a holder, under recall, or being truncated
	leases              int                             // guarded by mu
	kernelNames         kernelNameSet                   // guarded by mu: at most maxLeases of a session
	withheld            map[dfs.InodeID][]dfs.SessionID // guarded by mu: once for each Withhold, with the session that it spares
	delegations         map[dfs.InodeID]*Right          // guarded by mu: at most MaxRights
	requested           recentRequests                  // guarded by mu
	changed             recentChanges                   // guarded by mu
	waits               map[dfs.Index]*Wait             // guarded by mu: of commands whose answers must wait
	waited              []dfs.Index                     // guarded by mu: commands whose answers had to wait, ascending, from the first on for which that is not over
	last                dfs.Index                       // guarded by mu: command that the table was told of
	truncations         map[dfs.Index]dfs.InodeID       // guarded by mu: truncations that are not over, by command
	finishedTruncations []uint64                        // guarded by mu: those that are, as far as the state does not know yet
}

// session is what one session may do, and what it is to be told.
type session struct {
	stream            uint64    // number of its keep-alive stream
	renewedAt         time.Time // when the last message came that was answered, or will be
	leases            map[dfs.InodeID]struct{}
	order             []dfs.InodeID            // in the order they were granted; also some that are gone
	recalls           map[dfs.InodeID]struct{} // not yet confirmed
	queue             []dfs.InodeID            // recalls not yet sent
	queueAt           time.Time                // since when there have been any
	sent              []batch                  // recalls not yet confirmed, in order
	number            uint64                   // of the last batch
	accesses          map[dfs.InodeID]int64    // access times to be told of; at most toldReads
	delegationRecalls []ID                     // rights to be given back that it has not been told of
	names             []dfs.InodeID            // directories whose names are to be forgotten, likewise
	wake              chan struct{}            // one token: there is something to be sent
}

// batch is some recalls that were sent together.
type batch struct {
	number uint64
	inodes []dfs.InodeID
	at     time.Time // when the first of them began
}

// oldestUnconfirmed returns when the oldest recall began that a session has not confirmed.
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

// notify has the session's stream look for something to send.
func (s *session) notify() {
	select {
	case s.wake <- struct{}{}:
	default:
	}
}

// New returns the table of a reign that begins now.
func New(f Former, now time.Time) *Table {
	t := &Table{
		began: now, prior: f, ready: make(chan struct{}), sessions: map[dfs.SessionID]*session{}, unreconnected: map[dfs.SessionID]chan struct{}{},
		grace: newGraceChanges(), inodes: map[dfs.InodeID]*inode{}, delegations: map[dfs.InodeID]*Right{}, requested: newRecentRequests(now), changed: newRecentChanges(),
		waits: map[dfs.Index]*Wait{}, last: f.Last, truncations: map[dfs.Index]dfs.InodeID{},
		kernelNames: kernelNameSet{byDir: map[dfs.InodeID]map[dfs.SessionID]*kernelName{}, count: map[dfs.SessionID]int{}}, withheld: map[dfs.InodeID][]dfs.SessionID{},
	}
	for _, id := range f.Sessions {
		t.unreconnected[id] = make(chan struct{})
	}
	t.clearPriorLeasesLocked(0)
	return t
}

// Attach begins a stream of a session that has no leases. Of the streams of a session the one with
// the highest number counts: ErrBusy when this one comes late. named are the rights under which the
// session has changes under way: they end when it gives them back. Those that another has, or that
// it was given up over, are refused. All that it does not name are over. wake has a token when
// there is something for Take.
//
// The state must tell of each right named both before the call and after it: what it does not tell
// after it is to be given to Returned.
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

// Heard notes a message of a session's stream. Recalls up to recalled are confirmed. If the session
// asks for an answer, it tells whether it may have one, which lengthens the trust in what it was
// granted: not while a recall is overdue, for it may hear nothing of what we send. ErrBusy when the
// stream is not the session's any more, or never confirms: it must end then.
func (t *Table) Heard(id dfs.SessionID, stream, recalled uint64, asks bool, now time.Time) (answer bool, err error) {
	t.mu.Lock()
	defer t.mu.Unlock()
	s := t.sessionOnStreamLocked(id, stream)
	if s == nil {
		return false, dfserr.Errorf(dfserr.ErrBusy, "keep-alive stream %d of session %d has been replaced", stream, id)
	}
	if s.lapsed(now) {
		t.dropLeasesLocked(id, s) // the client finds that out by itself, when it has the answer
	}
	for len(s.sent) > 0 && s.sent[0].number <= recalled {
		for _, ino := range s.sent[0].inodes {
			t.confirmLocked(id, s, ino)
		}
		s.sent = s.sent[1:]
	}
	switch since, owes := s.oldestUnconfirmed(); {
	case owes && now.Sub(since) > dfs.CacheWait:
		return false, dfserr.Errorf(dfserr.ErrBusy, "session %d does not confirm recalls", id)
	case !asks || owes && now.Sub(since) > ConfirmTimeout:
		return false, nil
	}
	s.renewedAt = now
	return true, nil
}

// Notifications is what a session is to be told.
type Notifications struct {
	Accesses []Access
	Ends     []ID          // rights that it is to give back
	Names    []dfs.InodeID // directories whose names it is to have forgotten
	Recall   uint64        // number of the recall, which confirms those before it too; 0: there is none
	Inodes   []dfs.InodeID // leases on these are called back
}

// Take returns what is to be sent on a stream, and counts as sent; nothing when it is not the
// session's any more.
func (t *Table) Take(id dfs.SessionID, stream uint64) (n Notifications) {
	t.mu.Lock()
	defer t.mu.Unlock()
	s := t.sessionOnStreamLocked(id, stream)
	if s == nil {
		return Notifications{}
	}
	for ino, at := range s.accesses {
		n.Accesses = append(n.Accesses, Access{ino, at})
	}
	n.Ends, n.Names, n.Inodes = s.delegationRecalls, s.names, s.queue
	s.accesses, s.delegationRecalls, s.names, s.queue = nil, nil, nil, nil
	if len(n.Inodes) > 0 {
		s.number++
		n.Recall = s.number
		s.sent = append(s.sent, batch{s.number, n.Inodes, s.queueAt})
	}
	return n
}

// End forgets a session. Its rights stay until somebody asks: what it has sent may still arrive.
func (t *Table) End(id dfs.SessionID) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if s := t.sessions[id]; s != nil {
		t.dropLeasesLocked(id, s)
		delete(t.sessions, id)
	}
	t.clearPriorLeasesLocked(id)
}

// sessionOnStreamLocked returns a session if a stream is its present one, else nil.
func (t *Table) sessionOnStreamLocked(id dfs.SessionID, stream uint64) *session {
	if s := t.sessions[id]; s != nil && s.stream == stream {
		return s
	}
	return nil
}

// HeardOf reports whether a session has had a stream in this reign, and has not ended.
func (t *Table) HeardOf(id dfs.SessionID) bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.sessions[id] != nil
}

// OnStream reports whether a stream is a session's present one, under which it can trust what it is
// granted.
func (t *Table) OnStream(id dfs.SessionID, stream uint64, now time.Time) bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	s := t.sessionOnStreamLocked(id, stream)
	return s != nil && !s.lapsed(now)
}

// Expire voids what sessions can no longer trust, of those that owe a confirmation, and returns
// when to look again.
func (t *Table) Expire(now time.Time) time.Duration {
	t.mu.Lock()
	defer t.mu.Unlock()
	next := dfs.CacheWait
	for id, s := range t.sessions {
		if len(s.recalls) == 0 {
			continue
		}
		if s.lapsed(now) {
			t.dropLeasesLocked(id, s)
			continue
		}
		next = min(next, s.renewedAt.Add(dfs.CacheWait).Sub(now))
	}
	return next + time.Millisecond
}

// Counts are for tests and reports.
type Counts struct {
	Leases, Rights int
	Held           int // inodes about which answers wait
	Waits          int // commands whose answers do
}

// Counts returns how much there is.
func (t *Table) Counts() Counts {
	t.mu.Lock()
	defer t.mu.Unlock()
	return Counts{Leases: t.leases, Rights: len(t.delegations), Held: int(t.blocked.Load()), Waits: len(t.waits)}
}

// trustLeftLocked returns for how long a session may still trust what it was granted, in whatever
// reign, at most.
func (t *Table) trustLeftLocked(id dfs.SessionID, now time.Time) time.Duration {
	heardAt := t.began // by the master before, at the latest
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
