package coherence

import (
	"slices"
	"time"

	"dfs/internal/dfs"
	"dfs/internal/smallset"
)

const (
	// MaxSessionDelegations bounds the delegations of one session. It is the same on all masters,
	// because a new leader must accept those that its predecessor granted.
	MaxSessionDelegations = 1 << 16
	// MaxLocationAge exceeds the time for which a client may use cached chunk locations
	// (Config.LocationTTL in package client), with or without an open handle. The leader therefore
	// grants no delegation on a file for this long after another session asked about it.
	MaxLocationAge = 3 * time.Second
)

// ID identifies a delegation.
type ID struct {
	Inode  dfs.InodeID
	Number dfs.Index // index of the command that granted it
}

// Delegation is a delegation: one session's exclusive permission to use write-back on an inode. It
// is removed from the table when it ends.
type Delegation struct {
	ID     // Number is 0 until the grant finishes, and then constant
	Holder dfs.SessionID

	// Guarded by Table.mu:
	state     state
	grants    uint64        // number of replies that granted it to the holder
	contended bool          // another session asked about the inode; recorded as a request when the delegation ends
	contender dfs.SessionID // that session; 0: several
	done      chan struct{}
}

// state is the stage of a delegation's life cycle.
type state string

const (
	offered   state = "offered"  // the granting command is in flight
	aborted   state = "spoilt"   // recalled while offered, so the grant will be refused
	active    state = "standing" // the holder has exclusive use of the inode
	recalling state = "ending"   // other sessions wait while the holder flushes
	fencing   state = "fencing"  // the holder timed out; only Fenced ends this state
)

// Done returns a channel that is closed when the delegation has ended. Until then the caller must
// call [Table.CheckHolder] at the intervals that it returns.
func (r *Delegation) Done() <-chan struct{} { return r.done }

// BeginGrant starts to grant a session a delegation on an inode; [Table.FinishGrant] finishes the
// grant. r is nil if the session gets no new delegation. number is that of the delegation it
// already holds, if any.
func (t *Table) BeginGrant(ino dfs.InodeID, id dfs.SessionID, now time.Time) (r *Delegation, number dfs.Index) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if have := t.delegations[ino]; have != nil {
		if have.Holder == id && have.state == active {
			have.grants++
			return nil, have.Number
		}
		return nil, 0
	}
	if t.requested.byOthers(ino, id, now) || len(t.delegations) >= t.limits.Delegations || len(t.heldLocked(id)) >= MaxSessionDelegations {
		return nil, 0
	}
	return t.addLocked(ID{Inode: ino}, id, offered), 0
}

// FinishGrant finishes a grant. It drops the delegation and returns false if number is 0 or the
// delegation was recalled in the meantime.
func (t *Table) FinishGrant(r *Delegation, number dfs.Index, now time.Time) bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	if number == 0 || r.state != offered {
		t.removeLocked(r, now)
		return false
	}
	r.Number, r.state, r.grants = number, active, 1
	return true
}

func (t *Table) addLocked(id ID, holder dfs.SessionID, s state) *Delegation {
	r := &Delegation{ID: id, Holder: holder, state: s, grants: uint64(min(id.Number, 1)), done: make(chan struct{})}
	t.delegations[id.Inode] = r
	if t.delegationsOf[holder] == nil {
		t.delegationsOf[holder] = &smallset.Set[*Delegation]{}
	}
	t.delegationsOf[holder].Add(r)
	return r
}

// heldLocked returns a session's delegations. The slice is valid until they change.
func (t *Table) heldLocked(id dfs.SessionID) []*Delegation {
	if held := t.delegationsOf[id]; held != nil {
		return held.Members()
	}
	return nil
}

func (t *Table) removeLocked(r *Delegation, now time.Time) {
	if t.delegations[r.Inode] != r {
		return
	}
	delete(t.delegations, r.Inode)
	held := t.delegationsOf[r.Holder]
	if held.Remove(r); held.Len() == 0 {
		delete(t.delegationsOf, r.Holder)
	}
	if r.contended {
		t.requested.record(r.Inode, r.contender, now)
	}
	close(r.done)
}

// RecallForRequest must be called before the leader answers a session (0: unknown) about an inode.
// It records the request. If another session holds a delegation on the inode, it recalls and
// returns it.
func (t *Table) RecallForRequest(ino dfs.InodeID, id dfs.SessionID, now time.Time) *Delegation {
	t.mu.Lock()
	defer t.mu.Unlock()
	r := t.delegations[ino]
	if r != nil && r.Holder == id {
		return nil
	}
	t.requested.record(ino, id, now)
	if r == nil {
		return nil
	}
	if r.contended && r.contender != id {
		r.contender = 0
	} else {
		r.contender = id
	}
	r.contended = true
	t.recallDelegationLocked(r)
	return r
}

// RecallDelegation recalls and returns the delegation on an inode, if any, on behalf of the master
// itself. Unlike a session's request, this does not suspend new grants.
func (t *Table) RecallDelegation(ino dfs.InodeID) *Delegation {
	t.mu.Lock()
	defer t.mu.Unlock()
	r := t.delegations[ino]
	if r != nil {
		t.recallDelegationLocked(r)
	}
	return r
}

// Inherit recalls and returns a delegation that the replicated state records from an earlier term.
func (t *Table) Inherit(id ID, holder dfs.SessionID) *Delegation {
	t.mu.Lock()
	defer t.mu.Unlock()
	r := t.delegations[id.Inode]
	if r == nil {
		r = t.addLocked(id, holder, active)
	}
	t.recallDelegationLocked(r)
	return r
}

// WantedByOthers reports whether the inode is delegated, or another session has recently asked
// about it.
func (t *Table) WantedByOthers(ino dfs.InodeID, id dfs.SessionID, now time.Time) bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.delegations[ino] != nil || t.requested.byOthers(ino, id, now)
}

// recallDelegationLocked asks the holder to return a delegation. A holder without a stream reports
// its pending changes when it attaches the next one.
func (t *Table) recallDelegationLocked(r *Delegation) {
	switch r.state {
	case offered:
		r.state = aborted
	case active:
		r.state = recalling
		if s := t.sessions[r.Holder]; s != nil {
			s.delegationRecalls = append(s.delegationRecalls, r.ID)
			s.notify()
		}
	}
}

// resumeLocked re-registers the delegations under which a session has pending changes; see Attach.
func (t *Table) resumeLocked(id dfs.SessionID, named []ID, now time.Time) (refused []ID) {
	kept := map[*Delegation]bool{}
	for _, n := range named {
		r := t.delegations[n.Inode]
		switch {
		case r == nil:
			r = t.addLocked(n, id, recalling)
		case r.Holder != id || r.ID != n || r.state == fencing:
			refused = append(refused, n)
			continue
		}
		r.state = recalling // the holder knows that it must return it
		kept[r] = true
	}
	for _, r := range slices.Clone(t.heldLocked(id)) {
		switch {
		case r.state == fencing || kept[r]:
		case r.Number == 0:
			r.state = aborted // it was requested on an earlier stream
		default:
			t.removeLocked(r, now)
		}
	}
	return refused
}

// Returned records that a session has returned delegations. It ends only those under recall: the
// leader may be granting an active one to the session again.
func (t *Table) Returned(id dfs.SessionID, list []ID, now time.Time) {
	if len(list) == 0 {
		return
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	for _, b := range list {
		if r := t.delegations[b.Inode]; r != nil && r.Holder == id && r.ID == b && r.state == recalling {
			t.removeLocked(r, now)
		}
	}
}

// GrantCount returns how many replies have granted the session its delegation on an inode, or 0 if
// it holds none.
func (t *Table) GrantCount(ino dfs.InodeID, id dfs.SessionID) uint64 {
	t.mu.Lock()
	defer t.mu.Unlock()
	if r := t.delegations[ino]; r != nil && r.Holder == id && r.state != fencing {
		return r.grants
	}
	return 0
}

// Closed ends a session's delegation on a file that the session no longer has open for writing, so
// that it has no writes in flight. grants is the result of [Table.GrantCount] from before the
// caller checked the open files. If the delegation was granted again since then, Closed returns
// false and the caller must check again.
func (t *Table) Closed(ino dfs.InodeID, id dfs.SessionID, grants uint64, now time.Time) bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	r := t.delegations[ino]
	if r == nil || r.Holder != id || r.state == fencing {
		return true
	}
	if r.grants != grants {
		return false
	}
	t.removeLocked(r, now)
	return true
}

// DropStale drops a session's delegation that the replicated state no longer records, because the
// holder has closed the file. number is the delegation that the state records now.
func (t *Table) DropStale(ino dfs.InodeID, id dfs.SessionID, number dfs.Index, now time.Time) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if r := t.delegations[ino]; r != nil && r.Holder == id && r.Number != 0 && r.Number != number && r.state != fencing {
		t.removeLocked(r, now)
	}
}

// RecallStale recalls a delegation that the replicated state no longer records.
func (t *Table) RecallStale(id ID, holder dfs.SessionID) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if r := t.delegations[id.Inode]; r != nil && r.Holder == holder && r.ID == id {
		t.recallDelegationLocked(r)
	}
}

// CheckHolder checks the holder of a delegation that the caller is waiting for, and returns when to
// check again. silent means that the holder's trust period has lapsed and this call has started to
// fence it. The caller must then ensure that the holder's unfinished changes have no effect, and
// call Fenced.
func (t *Table) CheckHolder(r *Delegation, now time.Time) (again time.Duration, silent bool) {
	t.mu.Lock()
	defer t.mu.Unlock()
	left := t.trustLeftLocked(r.Holder, now)
	if left == 0 && r.state == recalling && t.delegations[r.Inode] == r {
		r.state, silent = fencing, true
	}
	return left + ConfirmTimeout, silent
}

// Unanswered reports whether the trust period of a delegation's holder has lapsed before it has
// returned the delegation. Unlike CheckHolder, it starts no fencing.
func (t *Table) Unanswered(r *Delegation, now time.Time) bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	return r.state == fencing || t.delegations[r.Inode] == r && t.trustLeftLocked(r.Holder, now) == 0
}

// Fenced ends a delegation whose holder has been fenced.
func (t *Table) Fenced(r *Delegation, now time.Time) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.removeLocked(r, now)
	if s := t.sessions[r.Holder]; s != nil {
		s.delegationRecalls = slices.DeleteFunc(s.delegationRecalls, func(id ID) bool { return id == r.ID })
	}
}

// recentRequests remembers which sessions asked about which inodes, for between one and two windows
// of [MaxLocationAge].
type recentRequests struct {
	by       [2]map[dfs.InodeID]dfs.SessionID // the requesting session, in the current and the previous window; 0: several
	overflow [2]bool                          // the window overflowed, so every inode counts as requested
	windowAt time.Time                        // start of the current window
	limit    int                              // of inodes in a window
}

func newRecentRequests(limit int, now time.Time) recentRequests {
	return recentRequests{by: [2]map[dfs.InodeID]dfs.SessionID{{}, {}}, windowAt: now, limit: limit}
}

// rotate starts a new window if the current one has ended.
func (q *recentRequests) rotate(now time.Time) {
	for range 2 {
		if now.Sub(q.windowAt) < MaxLocationAge {
			return
		}
		q.by[0], q.by[1] = map[dfs.InodeID]dfs.SessionID{}, q.by[0]
		q.overflow[0], q.overflow[1] = false, q.overflow[0]
		q.windowAt = q.windowAt.Add(MaxLocationAge)
	}
	q.windowAt = now
}

// record remembers that a session asked about an inode.
func (q *recentRequests) record(ino dfs.InodeID, id dfs.SessionID, now time.Time) {
	q.rotate(now)
	before, known := q.by[0][ino]
	switch {
	case known && before != id:
		id = 0
	case !known && len(q.by[0]) >= q.limit:
		q.overflow[0] = true
		return
	}
	q.by[0][ino] = id
}

// byOthers reports whether another session may have asked about an inode recently.
func (q *recentRequests) byOthers(ino dfs.InodeID, id dfs.SessionID, now time.Time) bool {
	q.rotate(now)
	for i := range q.by {
		if by, ok := q.by[i][ino]; ok && by != id || q.overflow[i] {
			return true
		}
	}
	return false
}
