package session

import (
	"sync"
	"time"

	"dfs/internal/auth"
	"dfs/internal/dfs"
	"dfs/internal/dfserr"
	"dfs/internal/permission"
	"dfs/internal/smallset"
	dfsv1 "dfs/proto/dfs/v1"
)

// Table is the leader's soft state about sessions: their deadlines and their open inodes. At
// the start of a term every session gets a full TTL and announces its handles again. Until all have
// done so or expired, AllAnnounced is false and no code may conclude that an inode is not open.
//
// Memory: one entry per session and one per inode open in it.
type Table struct {
	ttl            time.Duration
	memberOpen     int // maxMemberOpen, except in tests
	memberSessions int // the limit on one member's sessions

	mu            sync.Mutex
	sessions      map[dfs.SessionID]*session            // guarded by mu
	inodes        map[dfs.InodeID]*handles              // guarded by mu; totals over sessions, never zero
	reclaiming    map[dfs.InodeID]struct{}              // guarded by mu; being reclaimed, may not be opened
	finalizing    map[dfs.InodeID]chan struct{}         // guarded by mu; tails being finalized; closed when done
	using         map[dfs.InodeID]int                   // guarded by mu; calls in progress that return write locations
	sole          map[dfs.InodeID]*SoleClaim            // guarded by mu; at most maxSole; see sole_writer.go
	soleSweepIn   int                                   // guarded by mu; claims until forgetIdleSoleLocked may run again
	recentWriters writerRing                            // guarded by mu
	unannounced   map[dfs.SessionID]struct{}            // guarded by mu; loaded from the state and not heard from yet
	loadedAt      time.Time                             // guarded by mu
	creates       map[uint64]struct{}                   // guarded by mu; tickets of creates that will open their file
	ticket        uint64                                // guarded by mu; last ticket issued
	orphans       map[dfs.InodeID]uint64                // guarded by mu; last ticket issued when each was first seen
	kept          map[dfs.InodeID]Kept                  // guarded by mu; orphans that wait for their clients; see kept.go
	members       map[string]*memberUsage               // guarded by mu; of each member that has a session
	checkedAt     time.Time                             // guarded by mu; of the last call of Expired
	earliest      time.Time                             // guarded by mu; no session that is not ending has an earlier deadline
	onClosed      func(writersGone, gone []dfs.InodeID) // called without mu: inodes whose last writer or last handle has gone
}

// session is the soft state of one session.
type session struct {
	id       dfs.SessionID
	member   string       // its owner; "" if any member may use it
	all      *memberUsage // the member's
	deadline time.Time
	ending   bool // its end has been proposed
	opens    map[dfs.InodeID]*handles
	count    int // number of handles in opens
	named    namedHandles
	address  string                    // see SetStatus
	status   *dfsv1.ClientStatus       // never changed, only replaced
	sole     smallset.Set[dfs.InodeID] // the inodes of its claims in Table.sole
}

// memberUsage counts a member's sessions, and the handles in all of them.
type memberUsage struct{ sessions, handles int }

// Limits per member.
const (
	// DefaultMemberSessions applies unless LimitSessions is called.
	DefaultMemberSessions = 10_000
	maxMemberOpen         = 4 * dfs.MaxOpen
)

// handles counts open handles on an inode.
type handles struct {
	readers, writers int
	at               time.Time // of the last open or close
	// allowed is the access that was checked when the session opened the inode. Handles that it
	// merely announced add nothing.
	allowed   permission.Access
	announced int // how many are known only from Announce; they have no numbers, and count as writers
}

func (h *handles) zero() bool { return h.readers == 0 && h.writers == 0 }

// NewTable returns an empty table. It calls left, without its lock, with the inodes that have lost
// their last writer or their last handle.
func NewTable(ttl time.Duration, left func(writersGone, gone []dfs.InodeID)) *Table {
	return &Table{
		ttl:            ttl,
		memberOpen:     maxMemberOpen,
		memberSessions: DefaultMemberSessions,
		sessions:       map[dfs.SessionID]*session{},
		inodes:         map[dfs.InodeID]*handles{},
		reclaiming:     map[dfs.InodeID]struct{}{},
		finalizing:     map[dfs.InodeID]chan struct{}{},
		using:          map[dfs.InodeID]int{},
		sole:           map[dfs.InodeID]*SoleClaim{},
		unannounced:    map[dfs.SessionID]struct{}{},
		creates:        map[uint64]struct{}{},
		members:        map[string]*memberUsage{},
		orphans:        map[dfs.InodeID]uint64{},
		kept:           map[dfs.InodeID]Kept{},
		onClosed:       left,
	}
}

// LimitSessions sets how many sessions one member may have. The caller must call it before it
// shares the table.
func (t *Table) LimitSessions(n int) { t.memberSessions = n }

// Load adds the sessions from the state, with their owners, at the start of a term. Each gets a
// full TTL.
func (t *Table) Load(members map[dfs.SessionID]string) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.loadedAt = time.Now()
	for id, member := range members {
		t.setDeadlineLocked(t.beginLocked(id, member), t.loadedAt.Add(t.ttl))
		t.unannounced[id] = struct{}{}
	}
}

// Add registers a session that has just been opened, or renews an existing one.
func (t *Table) Add(id dfs.SessionID, member string) {
	t.mu.Lock()
	defer t.mu.Unlock()
	s := t.sessions[id]
	if s == nil {
		s = t.beginLocked(id, member)
	}
	t.setDeadlineLocked(s, time.Now().Add(t.ttl))
}

func (t *Table) setDeadlineLocked(s *session, deadline time.Time) {
	if s.deadline = deadline; deadline.Before(t.earliest) {
		t.earliest = deadline
	}
}

func (t *Table) beginLocked(id dfs.SessionID, member string) *session {
	if t.members[member] == nil {
		t.members[member] = &memberUsage{}
	}
	s := &session{id: id, member: member, all: t.members[member], opens: map[dfs.InodeID]*handles{}}
	s.all.sessions++
	t.sessions[id] = s
	return s
}

// MayBegin returns ErrTooManyOpen if a member has reached its limit of sessions. Without
// certificates there is no limit.
func (t *Table) MayBegin(member string) error {
	t.mu.Lock()
	defer t.mu.Unlock()
	if all := t.members[member]; member != "" && all != nil && all.sessions >= t.memberSessions {
		return dfserr.Errorf(dfserr.ErrTooManyOpen, "%s has %d sessions", member, all.sessions)
	}
	return nil
}

// MayOpen returns ErrTooManyOpen if a session or its member has reached its limit of handles.
// Handles that the client opened locally count towards the limit, but are never refused.
func (t *Table) MayOpen(id dfs.SessionID) error {
	t.mu.Lock()
	defer t.mu.Unlock()
	switch s := t.sessions[id]; {
	case s == nil:
	case s.count >= dfs.MaxOpen:
		return dfserr.Errorf(dfserr.ErrTooManyOpen, "session %d has %d open files", id, s.count)
	case s.member != "" && s.all.handles >= t.memberOpen:
		return dfserr.Errorf(dfserr.ErrTooManyOpen, "%s has %d open files", s.member, s.all.handles)
	}
	return nil
}

// Adopt is Add, but does not renew a known session.
func (t *Table) Adopt(id dfs.SessionID, member string) {
	t.mu.Lock()
	known := t.sessions[id] != nil
	t.mu.Unlock()
	if !known {
		t.Add(id, member)
	}
}

// Renew gives the session another TTL; ErrUnknownSession when it has ended.
func (t *Table) Renew(id dfs.SessionID) error {
	t.mu.Lock()
	defer t.mu.Unlock()
	s := t.sessions[id]
	if s == nil || s.ending {
		return dfserr.Errorf(dfserr.ErrUnknownSession, "session %d", id)
	}
	t.setDeadlineLocked(s, time.Now().Add(t.ttl))
	return nil
}

// BelongsTo reports false only if a session is known to belong to another member. A member that has
// logged in again keeps its sessions.
func (t *Table) BelongsTo(id dfs.SessionID, member string) bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	s := t.sessions[id]
	return s == nil || auth.MayUseSession(s.member, member)
}

// MemberOf returns a session's owner, or "" if it has none or is unknown.
func (t *Table) MemberOf(id dfs.SessionID) string {
	t.mu.Lock()
	defer t.mu.Unlock()
	if s := t.sessions[id]; s != nil {
		return s.member
	}
	return ""
}

// Alive reports whether a session is known and not ending.
func (t *Table) Alive(id dfs.SessionID) bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	s := t.sessions[id]
	return s != nil && !s.ending
}

// open counts a handle. ErrUnknownSession when the session has ended, ErrStaleInode when the inode
// is being reclaimed. The caller then reads the state again: an inode that still exists stays until
// the handle closes.
func (t *Table) open(id dfs.SessionID, ino dfs.InodeID, write bool) error {
	t.mu.Lock()
	defer t.mu.Unlock()
	s := t.sessions[id]
	if s == nil || s.ending {
		return dfserr.Errorf(dfserr.ErrUnknownSession, "session %d", id)
	}
	if _, dying := t.reclaiming[ino]; dying {
		return dfserr.Errorf(dfserr.ErrStaleInode, "inode %d", ino)
	}
	t.countLocked(s, ino, write, time.Now())
	return nil
}

func (t *Table) countLocked(s *session, ino dfs.InodeID, write bool, now time.Time) {
	h, total := s.opens[ino], t.inodes[ino]
	if h == nil {
		h = &handles{}
		s.opens[ino] = h
		t.returnedLocked(ino) // Only a client that has had an orphan open can name it.
	}
	if total == nil {
		total = &handles{}
		t.inodes[ino] = total
	}
	h.at = now
	s.count++
	s.all.handles++
	if write {
		t.recordWriterLocked(ino, s.id)
		h.writers++
		total.writers++
	} else {
		h.readers++
		total.readers++
	}
}

// Allow records the access that was checked when a session opened an inode.
func (t *Table) Allow(id dfs.SessionID, ino dfs.InodeID, want permission.Access) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if s := t.sessions[id]; s != nil && s.opens[ino] != nil {
		s.opens[ino].allowed |= want
	}
}

// Allowed reports whether a session still has an inode open with a checked access in want.
func (t *Table) Allowed(id dfs.SessionID, ino dfs.InodeID, want permission.Access) bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	s := t.sessions[id]
	return s != nil && s.opens[ino] != nil && s.opens[ino].allowed&want != 0
}

// close uncounts one handle. It ignores a handle that is not counted, so a repeated close is
// harmless.
func (t *Table) close(id dfs.SessionID, ino dfs.InodeID, write bool) {
	t.mu.Lock()
	s := t.sessions[id]
	if s == nil || s.opens[ino] == nil {
		t.mu.Unlock()
		return
	}
	s.opens[ino].announced = max(s.opens[ino].announced-1, 0)
	writersGone, gone := t.uncountLocked(s, ino, write)
	t.mu.Unlock()
	t.notifyClosed(writersGone, gone)
}

// uncountLocked uncounts one of a session's handles on an inode, which must have one. It returns
// the inode in writersGone if that was its last writer, and in gone if it was its last handle.
func (t *Table) uncountLocked(s *session, ino dfs.InodeID, write bool) (writersGone, gone []dfs.InodeID) {
	h, total := s.opens[ino], t.inodes[ino]
	h.at = time.Now()
	s.count--
	s.all.handles--
	// Handles announced after a restart count as writers, so a reader's close may find only those.
	asWriter := write && h.writers > 0 || h.readers == 0
	if asWriter {
		h.writers--
		total.writers--
	} else {
		h.readers--
		total.readers--
	}
	if h.zero() {
		delete(s.opens, ino)
	}
	if asWriter && total.writers == 0 {
		writersGone = []dfs.InodeID{ino}
	}
	if total.zero() {
		delete(t.inodes, ino)
		gone = []dfs.InodeID{ino}
	}
	return writersGone, gone
}

// notifyClosed reports the inodes that have lost their last writer or handle. mu must not be held.
func (t *Table) notifyClosed(writersGone, gone []dfs.InodeID) {
	if writersGone != nil || gone != nil {
		t.onClosed(writersGone, gone)
	}
}

// dropLocked forgets all handles of one session on one inode.
func (t *Table) dropLocked(s *session, ino dfs.InodeID) (writersGone, gone bool) {
	h, total := s.opens[ino], t.inodes[ino]
	delete(s.opens, ino)
	s.count -= h.readers + h.writers
	s.all.handles -= h.readers + h.writers
	total.readers -= h.readers
	total.writers -= h.writers
	if total.zero() {
		delete(t.inodes, ino)
	}
	return h.writers > 0 && total.writers == 0, total.zero()
}

// End forgets a session and everything it had open.
func (t *Table) End(id dfs.SessionID) {
	t.mu.Lock()
	s := t.sessions[id]
	if s == nil {
		t.mu.Unlock()
		return
	}
	var writersGone, gone []dfs.InodeID
	for ino := range s.opens {
		w, g := t.dropLocked(s, ino)
		if w {
			writersGone = append(writersGone, ino)
		}
		if g {
			gone = append(gone, ino)
		}
	}
	t.dropSoleClaimsLocked(s)
	delete(t.sessions, id)
	delete(t.unannounced, id)
	if s.all.sessions--; s.all.sessions == 0 {
		delete(t.members, s.member)
	}
	t.mu.Unlock()
	if writersGone != nil || gone != nil {
		t.onClosed(writersGone, gone)
	}
}

// OpenToWrite returns the inodes that a session has open for writing.
func (t *Table) OpenToWrite(id dfs.SessionID) (inodes []dfs.InodeID) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if s := t.sessions[id]; s != nil {
		for ino, h := range s.opens {
			if h.writers > 0 {
				inodes = append(inodes, ino)
			}
		}
	}
	return inodes
}

// CheckEvery returns how often Expired must be called.
func (t *Table) CheckEvery() time.Duration { return max(time.Millisecond, t.ttl/16) }

// Expired marks the expired sessions as ending and returns them. The caller proposes their ends,
// and then calls End, or Revive if that failed.
//
// Time in which this process did not run does not count, because no client could renew while a busy
// disk or a suspend stalled it. A late call therefore extends every deadline by the delay.
func (t *Table) Expired(now time.Time) []dfs.SessionID {
	t.mu.Lock()
	defer t.mu.Unlock()
	if late := now.Sub(t.checkedAt) - t.CheckEvery(); !t.checkedAt.IsZero() && late > t.CheckEvery() {
		for _, s := range t.sessions {
			s.deadline = s.deadline.Add(late)
		}
	}
	t.checkedAt = now
	if !now.After(t.earliest) {
		return nil // while all sessions are renewed, the walk below runs about once per TTL
	}
	t.earliest = now.Add(t.ttl)
	var ids []dfs.SessionID
	for id, s := range t.sessions {
		switch {
		case s.ending:
		case now.After(s.deadline):
			s.ending = true
			ids = append(ids, id)
		case s.deadline.Before(t.earliest):
			t.earliest = s.deadline
		}
	}
	return ids
}

// Revive undoes Expired's mark.
func (t *Table) Revive(id dfs.SessionID) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if s := t.sessions[id]; s != nil {
		s.ending = false
		t.setDeadlineLocked(s, s.deadline)
	}
}

// AllAnnounced reports whether every session from an earlier term has announced its handles or
// ended.
func (t *Table) AllAnnounced() bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	return len(t.unannounced) == 0
}

// maxGrace keeps the grace period within the timeouts of clients. Sessions that take longer to
// expire have none, because the wait would be in vain.
const maxGrace = 45 * time.Second

// InGrace reports whether a session from an earlier term has neither been heard from nor ended. The
// grace period is over soon after its expiry, even if the leader cannot end the session.
func (t *Table) InGrace(id dfs.SessionID) bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	_, silent := t.unannounced[id]
	grace := t.ttl * 3 / 2
	return silent && grace <= maxGrace && time.Since(t.loadedAt) < grace
}

// IsOpen reports whether any session has a handle of an inode.
func (t *Table) IsOpen(ino dfs.InodeID) bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.inodes[ino] != nil
}

// Writers returns how many handles open for writing an inode has.
func (t *Table) Writers(ino dfs.InodeID) int {
	t.mu.Lock()
	defer t.mu.Unlock()
	if h := t.inodes[ino]; h != nil {
		return h.writers
	}
	return 0
}

// Written returns the inodes that some session has open for writing.
func (t *Table) Written() (inodes []dfs.InodeID) {
	t.mu.Lock()
	defer t.mu.Unlock()
	for ino, total := range t.inodes {
		if total.writers > 0 {
			inodes = append(inodes, ino)
		}
	}
	return inodes
}

// WrittenBy returns up to limit inodes that a session has open for writing. If it has more, the
// choice is random.
func (t *Table) WrittenBy(id dfs.SessionID, limit int) (inodes []dfs.InodeID) {
	t.mu.Lock()
	defer t.mu.Unlock()
	s := t.sessions[id]
	if s == nil {
		return nil
	}
	for ino, h := range s.opens {
		if h.writers > 0 {
			if inodes = append(inodes, ino); len(inodes) == limit {
				break
			}
		}
	}
	return inodes
}

// Writes reports whether a session has the inode open for writing.
func (t *Table) Writes(id dfs.SessionID, ino dfs.InodeID) bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	s := t.sessions[id]
	return s != nil && s.opens[ino] != nil && s.opens[ino].writers > 0
}

// OnlyOpener reports whether a session has the inode open for writing, and no other session has it
// open at all.
func (t *Table) OnlyOpener(id dfs.SessionID, ino dfs.InodeID) bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	s, total := t.sessions[id], t.inodes[ino]
	if len(t.unannounced) > 0 || s == nil || s.ending || s.opens[ino] == nil {
		return false
	}
	own := s.opens[ino]
	return own.writers > 0 && own.writers == total.writers && own.readers == total.readers
}

// OthersWrite reports whether a session other than the one named has the inode open for writing, or
// may have: right after a restart that is not known yet.
func (t *Table) OthersWrite(id dfs.SessionID, ino dfs.InodeID) bool {
	others, known := t.otherHandles(id, ino)
	return !known || others.writers > 0
}

// OthersOpen is OthersWrite for handles of any mode.
func (t *Table) OthersOpen(id dfs.SessionID, ino dfs.InodeID) bool {
	others, known := t.otherHandles(id, ino)
	return !known || !others.zero()
}

// otherHandles counts the handles that sessions other than the one named have on an inode. Right
// after a restart they are not known yet.
func (t *Table) otherHandles(id dfs.SessionID, ino dfs.InodeID) (others handles, known bool) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if len(t.unannounced) > 0 {
		return handles{}, false
	}
	if total := t.inodes[ino]; total != nil {
		others.readers, others.writers = total.readers, total.writers
	}
	if s := t.sessions[id]; s != nil && s.opens[ino] != nil {
		others.readers -= s.opens[ino].readers
		others.writers -= s.opens[ino].writers
	}
	return others, true
}

// Counts returns how many sessions and open inodes there are.
func (t *Table) Counts() (sessions, inodes int) {
	t.mu.Lock()
	defer t.mu.Unlock()
	return len(t.sessions), len(t.inodes)
}

// Of returns the session that a request names, or 0.
func Of(req any) dfs.SessionID {
	switch r := req.(type) {
	case interface{ GetHeader() *dfsv1.MutationHeader }:
		return dfs.SessionID(r.GetHeader().GetSession())
	case interface{ GetSession() uint64 }:
		return dfs.SessionID(r.GetSession())
	}
	return 0
}
