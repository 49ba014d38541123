package master

import (
	"context"
	"sync"
	"time"

	"dfs/internal/auth"
	"dfs/internal/dfs"
	"dfs/internal/dfserr"
	"dfs/internal/namespace"
	dfsv1 "dfs/proto/dfs/v1"
)

// sessionTable is the leader's memory of sessions: when each one lapses, and which inodes it has
// open. None of it is in the Raft state. After a restart every session gets a full TTL and
// announces its opens again; until all have done so, or their time is up, settled is false and
// nobody may conclude that an inode is not open.
//
// Memory: one entry per session and one per inode open in it.
type sessionTable struct {
	ttl        time.Duration
	memberOpen int // maxMemberOpen, but in tests

	mu            sync.Mutex
	sessions      map[dfs.SessionID]*session            // guarded by mu
	inodes        map[dfs.InodeID]*handles              // guarded by mu; totals over sessions, never zero
	reaping       map[dfs.InodeID]struct{}              // guarded by mu; being reclaimed, may not be opened
	closing       map[dfs.InodeID]chan struct{}         // guarded by mu; a tail is being settled, closed when over
	using         map[dfs.InodeID]int                   // guarded by mu; calls under way that tell where to write
	sole          map[dfs.InodeID]*soleClaim            // guarded by mu; at most maxSole; see sole.go
	recentWriters writerRing                            // guarded by mu
	unannounced   map[dfs.SessionID]struct{}            // guarded by mu; loaded from the state and not heard from yet
	creates       map[uint64]struct{}                   // guarded by mu; tickets of creates that will open what they make
	ticket        uint64                                // guarded by mu; last ticket given out
	orphans       map[dfs.InodeID]uint64                // guarded by mu; first seen when this ticket was the last given out
	members       map[string]*memberUsage               // guarded by mu; of each member that has a session
	checkedAt     time.Time                             // guarded by mu; of the last call of expired
	onClosed      func(writersGone, gone []dfs.InodeID) // called without mu: inodes whose last writer or last handle has gone
}

// session is one client's presence.
type session struct {
	id       dfs.SessionID
	member   string       // whose it is; empty: anybody's
	all      *memberUsage // the member's
	deadline time.Time
	ending   bool // its end has been proposed
	acls     bool // its client knows ACLs and flags
	opens    map[dfs.InodeID]*handles
	count    int // of handles, in opens
	named    namedHandles
}

// memberUsage counts a member's sessions, and the handles in all of them.
type memberUsage struct{ sessions, handles int }

// What a member may have at a time.
const (
	maxSessions   = 10_000
	maxMemberOpen = 4 * dfs.MaxOpen
)

// handles counts open handles on an inode.
type handles struct {
	readers, writers int
	at               time.Time // of the last open or close
	// allowed is for what a session has it open by calls that were checked, and not only by its
	// word (announce).
	allowed namespace.Access
}

func (h *handles) zero() bool { return h.readers == 0 && h.writers == 0 }

// staleOpenAfter is how long an open that its session no longer announces is kept: longer than any
// request that opened it can still be on its way back.
const staleOpenAfter = time.Minute

func newSessionTable(ttl time.Duration, left func(writersGone, gone []dfs.InodeID)) *sessionTable {
	return &sessionTable{
		ttl:         ttl,
		memberOpen:  maxMemberOpen,
		sessions:    map[dfs.SessionID]*session{},
		inodes:      map[dfs.InodeID]*handles{},
		reaping:     map[dfs.InodeID]struct{}{},
		closing:     map[dfs.InodeID]chan struct{}{},
		using:       map[dfs.InodeID]int{},
		sole:        map[dfs.InodeID]*soleClaim{},
		unannounced: map[dfs.SessionID]struct{}{},
		creates:     map[uint64]struct{}{},
		members:     map[string]*memberUsage{},
		orphans:     map[dfs.InodeID]uint64{},
		onClosed:    left,
	}
}

// load takes the sessions found in the state at start, with whose they are: each gets a full TTL
// from now.
func (t *sessionTable) load(members map[dfs.SessionID]string) {
	t.mu.Lock()
	defer t.mu.Unlock()
	now := time.Now()
	for id, member := range members {
		t.beginLocked(id, member).deadline = now.Add(t.ttl)
		t.unannounced[id] = struct{}{}
	}
}

// add begins a member's session that was opened just now; one that exists is renewed.
func (t *sessionTable) add(id dfs.SessionID, member string) {
	t.mu.Lock()
	defer t.mu.Unlock()
	s := t.sessions[id]
	if s == nil {
		s = t.beginLocked(id, member)
	}
	s.deadline = time.Now().Add(t.ttl)
}

func (t *sessionTable) beginLocked(id dfs.SessionID, member string) *session {
	if t.members[member] == nil {
		t.members[member] = &memberUsage{}
	}
	s := &session{id: id, member: member, all: t.members[member], opens: map[dfs.InodeID]*handles{}}
	s.all.sessions++
	t.sessions[id] = s
	return s
}

// mayBegin returns ErrTooManyOpen when a member has as many sessions as it may. Where nobody is
// told apart, everybody may begin one.
func (t *sessionTable) mayBegin(member string) error {
	t.mu.Lock()
	defer t.mu.Unlock()
	if all := t.members[member]; member != "" && all != nil && all.sessions >= maxSessions {
		return dfserr.Errorf(dfserr.ErrTooManyOpen, "%s has %d sessions", member, all.sessions)
	}
	return nil
}

// mayOpen returns ErrTooManyOpen when a session, or its member, has as many handles as it may.
// Those that it has opened without asking are counted all the same, and are not refused.
func (t *sessionTable) mayOpen(id dfs.SessionID) error {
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

// adopt is add for a session that may be known already, which is then left alone.
func (t *sessionTable) adopt(id dfs.SessionID, member string) {
	t.mu.Lock()
	known := t.sessions[id] != nil
	t.mu.Unlock()
	if !known {
		t.add(id, member)
	}
}

// renew gives the session another TTL; ErrUnknownSession when it has ended.
func (t *sessionTable) renew(id dfs.SessionID) error {
	t.mu.Lock()
	defer t.mu.Unlock()
	s := t.sessions[id]
	if s == nil || s.ending {
		return dfserr.Errorf(dfserr.ErrUnknownSession, "session %d", id)
	}
	s.deadline = time.Now().Add(t.ttl)
	return nil
}

// belongs reports whether a session is not known to be that of another member. Who has logged in
// anew goes on with what was his.
func (t *sessionTable) belongs(id dfs.SessionID, member string) bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	s := t.sessions[id]
	return s == nil || s.member == "" || auth.SamePerson(s.member, member)
}

// memberOf returns whose a session is; empty: anybody's, or not known.
func (t *sessionTable) memberOf(id dfs.SessionID) string {
	t.mu.Lock()
	defer t.mu.Unlock()
	if s := t.sessions[id]; s != nil {
		return s.member
	}
	return ""
}

// alive reports whether a session is known and not ending.
func (t *sessionTable) alive(id dfs.SessionID) bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	s := t.sessions[id]
	return s != nil && !s.ending
}

// setKnowsACLs notes whether a session's client goes by ACLs and flags.
func (t *sessionTable) setKnowsACLs(id dfs.SessionID, knows bool) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if s := t.sessions[id]; s != nil {
		s.acls = knows
	}
}

func (t *sessionTable) knowsACLs(id dfs.SessionID) bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	s := t.sessions[id]
	return s != nil && s.acls
}

// announce takes the full list of handles a session has open; an inode that is listed n times has n
// handles. Announced handles that were not known count as writers, because the list does not tell.
// Known ones that are not announced are dropped unless they are too young to be in the list. opened
// are others, for reading, that it has opened without a call.
func (t *sessionTable) announce(id dfs.SessionID, inodes []dfs.InodeID, opened []*dfsv1.OpenedHandle) error {
	t.mu.Lock()
	defer t.mu.Unlock()
	s := t.sessions[id]
	if s == nil || s.ending {
		return dfserr.Errorf(dfserr.ErrUnknownSession, "session %d", id)
	}
	now := time.Now()
	counts := map[dfs.InodeID]int{}
	for _, ino := range inodes {
		counts[ino]++
	}
	for ino, n := range counts {
		h := s.opens[ino]
		known := 0
		if h != nil {
			known = h.readers + h.writers
		}
		if _, dying := t.reaping[ino]; dying {
			continue
		}
		for ; known < n; known++ {
			t.countLocked(s, ino, true, now)
		}
	}
	t.openedBeforeLocked(s, opened)
	for _, o := range opened {
		counts[dfs.InodeID(o.GetInode())]++
	}
	for ino, h := range s.opens {
		if counts[ino] == 0 && now.Sub(h.at) > staleOpenAfter {
			t.dropLocked(s, ino)
		}
	}
	delete(t.unannounced, id)
	return nil
}

// open counts a handle. ErrUnknownSession when the session has ended, ErrStaleInode when the inode
// is being reclaimed. The caller then reads the state again: an inode that still exists stays until
// the handle closes.
func (t *sessionTable) open(id dfs.SessionID, ino dfs.InodeID, write bool) error {
	t.mu.Lock()
	defer t.mu.Unlock()
	s := t.sessions[id]
	if s == nil || s.ending {
		return dfserr.Errorf(dfserr.ErrUnknownSession, "session %d", id)
	}
	if _, dying := t.reaping[ino]; dying {
		return dfserr.Errorf(dfserr.ErrStaleInode, "inode %d", ino)
	}
	t.countLocked(s, ino, write, time.Now())
	return nil
}

func (t *sessionTable) countLocked(s *session, ino dfs.InodeID, write bool, now time.Time) {
	h, total := s.opens[ino], t.inodes[ino]
	if h == nil {
		h = &handles{}
		s.opens[ino] = h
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

// allow notes that a session that has an inode open was allowed to open it so.
func (t *sessionTable) allow(id dfs.SessionID, ino dfs.InodeID, want namespace.Access) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if s := t.sessions[id]; s != nil && s.opens[ino] != nil {
		s.opens[ino].allowed |= want
	}
}

// allowed reports whether a session still has an inode open that it was allowed to open so.
func (t *sessionTable) allowed(id dfs.SessionID, ino dfs.InodeID, want namespace.Access) bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	s := t.sessions[id]
	return s != nil && s.opens[ino] != nil && s.opens[ino].allowed&want != 0
}

// close takes back one handle; one that is not counted is ignored, so a repeated close does no
// harm.
func (t *sessionTable) close(id dfs.SessionID, ino dfs.InodeID, write bool) {
	t.mu.Lock()
	s := t.sessions[id]
	if s == nil || s.opens[ino] == nil {
		t.mu.Unlock()
		return
	}
	writersGone, gone := t.uncountLocked(s, ino, write)
	t.mu.Unlock()
	t.notifyClosed(writersGone, gone)
}

// uncountLocked takes back one of a session's handles on an inode, which has one. It returns the
// inode as one whose last writer, and whose last handle, has gone.
func (t *sessionTable) uncountLocked(s *session, ino dfs.InodeID, write bool) (writersGone, gone []dfs.InodeID) {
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

// notifyClosed passes on which inodes have lost their last writer or handle. It is called without mu.
func (t *sessionTable) notifyClosed(writersGone, gone []dfs.InodeID) {
	if writersGone != nil || gone != nil {
		t.onClosed(writersGone, gone)
	}
}

// dropLocked forgets all handles of one session on one inode.
func (t *sessionTable) dropLocked(s *session, ino dfs.InodeID) (writersGone, gone bool) {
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

// end forgets a session and everything it had open.
func (t *sessionTable) end(id dfs.SessionID) {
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
	t.dropSoleClaimsLocked(id)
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

// checkEvery is how often expired is to be called.
func (t *sessionTable) checkEvery() time.Duration { return max(time.Millisecond, t.ttl/16) }

// expired marks the sessions whose time is up as ending and returns them; the caller, who calls it
// every lookEvery, proposes their ends and then calls end, or revive when that failed.
//
// Time in which this process did not run does not count: while it was held up, by a busy disk or a
// suspended machine, nobody could renew. So a call that comes late moves every deadline by as much
// as it is late.
func (t *sessionTable) expired(now time.Time) []dfs.SessionID {
	t.mu.Lock()
	defer t.mu.Unlock()
	if late := now.Sub(t.checkedAt) - t.checkEvery(); !t.checkedAt.IsZero() && late > t.checkEvery() {
		for _, s := range t.sessions {
			s.deadline = s.deadline.Add(late)
		}
	}
	t.checkedAt = now
	var ids []dfs.SessionID
	for id, s := range t.sessions {
		if !s.ending && now.After(s.deadline) {
			s.ending = true
			ids = append(ids, id)
		}
	}
	return ids
}

// revive undoes expired's mark.
func (t *sessionTable) revive(id dfs.SessionID) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if s := t.sessions[id]; s != nil {
		s.ending = false
	}
}

// allAnnounced reports whether every session that outlived a restart has announced its opens or ended.
func (t *sessionTable) allAnnounced() bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	return len(t.unannounced) == 0
}

// beginCreate announces a create that will open the inode it makes; nothing orphaned meanwhile is
// reaped before endCreate.
func (t *sessionTable) beginCreate() uint64 {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.ticket++
	t.creates[t.ticket] = struct{}{}
	return t.ticket
}

func (t *sessionTable) endCreate(ticket uint64) {
	t.mu.Lock()
	defer t.mu.Unlock()
	delete(t.creates, ticket)
}

// claim returns those of the orphans that nobody has open and nobody can be about to open, and
// marks them so that open refuses them. An orphan is claimed once every create that was under way
// when it was first seen is over. again reports that some must wait for that.
func (t *sessionTable) claim(orphans []dfs.InodeID) (claimed []dfs.InodeID, again bool) {
	t.mu.Lock()
	defer t.mu.Unlock()
	oldest := t.ticket + 1
	for ticket := range t.creates {
		oldest = min(oldest, ticket)
	}
	for _, ino := range orphans {
		if t.inodes[ino] != nil {
			delete(t.orphans, ino)
			continue
		}
		seen, ok := t.orphans[ino]
		if !ok {
			seen = t.ticket
			t.orphans[ino] = seen
		}
		if oldest <= seen {
			again = true
			continue
		}
		delete(t.orphans, ino)
		t.reaping[ino] = struct{}{}
		claimed = append(claimed, ino)
	}
	return claimed, again
}

// adopted forgets that an inode was seen as an orphan: it has got a name, or has gone.
func (t *sessionTable) adopted(ino dfs.InodeID) {
	t.mu.Lock()
	defer t.mu.Unlock()
	delete(t.orphans, ino)
}

// isReaping reports whether an inode is being reclaimed.
func (t *sessionTable) isReaping(ino dfs.InodeID) bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	_, dying := t.reaping[ino]
	return dying
}

// release takes back claim's marks, after the inodes have gone or when they could not be reclaimed.
func (t *sessionTable) release(inodes []dfs.InodeID) {
	t.mu.Lock()
	defer t.mu.Unlock()
	for _, ino := range inodes {
		delete(t.reaping, ino)
	}
}

// writers returns how many handles open for writing an inode has.
func (t *sessionTable) writers(ino dfs.InodeID) int {
	t.mu.Lock()
	defer t.mu.Unlock()
	if h := t.inodes[ino]; h != nil {
		return h.writers
	}
	return 0
}

// writes reports whether a session has the inode open for writing.
func (t *sessionTable) writes(id dfs.SessionID, ino dfs.InodeID) bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	s := t.sessions[id]
	return s != nil && s.opens[ino] != nil && s.opens[ino].writers > 0
}

// onlyOpener reports whether a session has the inode open for writing, and nobody else has it open
// at all.
func (t *sessionTable) onlyOpener(id dfs.SessionID, ino dfs.InodeID) bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	s, total := t.sessions[id], t.inodes[ino]
	if len(t.unannounced) > 0 || s == nil || s.ending || s.opens[ino] == nil {
		return false
	}
	own := s.opens[ino]
	return own.writers > 0 && own.writers == total.writers && own.readers == total.readers
}

// othersWrite reports whether a session other than the one named has the inode open for writing, or
// may have: right after a restart that is not known yet.
func (t *sessionTable) othersWrite(id dfs.SessionID, ino dfs.InodeID) bool {
	others, known := t.othersOpen(id, ino)
	return !known || others.writers > 0
}

// othersOpen counts the handles that sessions other than the one named have on an inode. Right
// after a restart they are not known yet.
func (t *sessionTable) othersOpen(id dfs.SessionID, ino dfs.InodeID) (others handles, known bool) {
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

// beginClosing claims the right to settle the tail of an inode that nobody has open for writing.
// While it is held, beginUse blocks those who would start to use the tail. done must be called
// once.
func (t *sessionTable) beginClosing(ino dfs.InodeID) (done func(), ok bool) {
	return t.claimClosing(ino, func(total *handles) bool { return total == nil || total.writers == 0 })
}

// beginClosingBy is beginClosing for a session that is about to close its handle, which must be the
// only one for writing. Nobody else may have written since the tail was settled last: a session
// that has ended may have left without a word, and only settleTail makes sure that its writes come
// too late.
func (t *sessionTable) beginClosingBy(id dfs.SessionID, ino dfs.InodeID) (done func(), ok bool) {
	return t.claimClosing(ino, func(total *handles) bool {
		s := t.sessions[id]
		return s != nil && s.opens[ino] != nil && s.opens[ino].writers == 1 && total.writers == 1 && t.soleWriterLocked(ino) == id
	})
}

// claimClosing calls alone with mu held.
func (t *sessionTable) claimClosing(ino dfs.InodeID, alone func(total *handles) bool) (done func(), ok bool) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if len(t.unannounced) > 0 || !alone(t.inodes[ino]) {
		return nil, false
	}
	return t.stopUseLocked(ino)
}

// beginTrimming is beginClosing for who removes a chunk, whoever has the file open.
func (t *sessionTable) beginTrimming(ino dfs.InodeID) (done func(), ok bool) {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.stopUseLocked(ino)
}

// stopUseLocked blocks beginUse until done is called, unless somebody is using the tail or has done
// the same.
func (t *sessionTable) stopUseLocked(ino dfs.InodeID) (done func(), ok bool) {
	if t.closing[ino] != nil || t.using[ino] > 0 {
		return nil, false
	}
	ch := make(chan struct{})
	t.closing[ino] = ch
	return func() {
		t.mu.Lock()
		delete(t.closing, ino)
		t.mu.Unlock()
		close(ch)
	}, true
}

// beginUse waits until nobody is settling the inode's tail, and keeps everybody from it until done
// is called: so that what a writer is told of the file's chunks holds when it is told.
func (t *sessionTable) beginUse(ctx context.Context, ino dfs.InodeID) (done func(), err error) {
	for {
		t.mu.Lock()
		ch := t.closing[ino]
		if ch == nil {
			t.using[ino]++
			t.mu.Unlock()
			return func() { t.endUse(ino) }, nil
		}
		t.mu.Unlock()
		select {
		case <-ch:
		case <-ctx.Done():
			return nil, ctx.Err()
		}
	}
}

func (t *sessionTable) endUse(ino dfs.InodeID) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.using[ino]--; t.using[ino] == 0 {
		delete(t.using, ino)
	}
}

// counts returns how many sessions and open inodes there are.
func (t *sessionTable) counts() (sessions, inodes int) {
	t.mu.Lock()
	defer t.mu.Unlock()
	return len(t.sessions), len(t.inodes)
}
