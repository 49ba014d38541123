package rights

import (
	"slices"
	"time"

	"dfs/internal/dfs"
)

const (
	// MaxRights bounds the rights at a time, and the files remembered that others have asked about.
	MaxRights = 1 << 16
	// LocationsKnown is longer than a client may use what it was told of a file's chunks
	// (Config.LocationTTL of package client), open handle or not. So nobody gets a right for that
	// long after another has asked about the file.
	LocationsKnown = 3 * time.Second
)

// ID tells one right from all others.
type ID struct {
	Inode  dfs.InodeID
	Number dfs.Index // of the command that has granted it
}

// Right is the right of one session to change an inode before the master knows. It leaves the table
// when it is over.
type Right struct {
	ID     // Number is 0 until Granted, and then stays
	Holder dfs.SessionID

	// Guarded by Table.mu:
	state     state
	grants    uint64        // how often its holder was told that it has it
	contended bool          // another session asks about the inode, which counts as if it did so when the right is over
	contender dfs.SessionID // which one; 0: several
	done      chan struct{}
}

// state is how far a right has come.
type state string

const (
	offered   state = "offered"  // the command that grants it is under way
	aborted   state = "spoilt"   // the same, and somebody has asked meanwhile: Granted refuses it
	active    state = "standing" // the holder changes the inode alone
	recalling state = "ending"   // others wait, the holder finishes
	fencing   state = "fencing"  // the holder was given up: nothing but Fenced ends it
)

// Over is closed when nobody has the right any more. Until then Press has to be called as it says.
func (r *Right) Over() <-chan struct{} { return r.done }

// Offer begins to grant a session the right to an inode; Granted ends that. number is that of the
// right it has already; r is nil when it gets none.
func (t *Table) Offer(ino dfs.InodeID, id dfs.SessionID, now time.Time) (r *Right, number dfs.Index) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if have := t.delegations[ino]; have != nil {
		if have.Holder == id && have.state == active {
			have.grants++
			return nil, have.Number
		}
		return nil, 0
	}
	if t.requested.byOthers(ino, id, now) || len(t.delegations) >= MaxRights {
		return nil, 0
	}
	return t.addLocked(ID{Inode: ino}, id, offered), 0
}

// Granted ends what Offer began. false: somebody has asked meanwhile, or number is 0; then there is
// no right.
func (t *Table) Granted(r *Right, number dfs.Index, now time.Time) bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	if number == 0 || r.state != offered {
		t.removeLocked(r, now)
		return false
	}
	r.Number, r.state, r.grants = number, active, 1
	return true
}

func (t *Table) addLocked(id ID, holder dfs.SessionID, s state) *Right {
	r := &Right{ID: id, Holder: holder, state: s, grants: uint64(min(id.Number, 1)), done: make(chan struct{})}
	t.delegations[id.Inode] = r
	return r
}

func (t *Table) removeLocked(r *Right, now time.Time) {
	if t.delegations[r.Inode] != r {
		return
	}
	delete(t.delegations, r.Inode)
	if r.contended {
		t.requested.record(r.Inode, r.contender, now)
	}
	close(r.done)
}

// Ask is called before a session (0: not known which) is told about an inode. It returns the right
// of another to change it, which ends.
func (t *Table) Ask(ino dfs.InodeID, id dfs.SessionID, now time.Time) *Right {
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

// Stop is Ask for the master itself, whose interest keeps nobody from getting the right again. It
// ends whoever's right there is.
func (t *Table) Stop(ino dfs.InodeID) *Right {
	t.mu.Lock()
	defer t.mu.Unlock()
	r := t.delegations[ino]
	if r != nil {
		t.recallDelegationLocked(r)
	}
	return r
}

// Inherit returns the right that the state tells of and this reign does not know, which ends.
func (t *Table) Inherit(id ID, holder dfs.SessionID) *Right {
	t.mu.Lock()
	defer t.mu.Unlock()
	r := t.delegations[id.Inode]
	if r == nil {
		r = t.addLocked(id, holder, active)
	}
	t.recallDelegationLocked(r)
	return r
}

// OthersWant reports whether others than a session have asked about an inode lately, or wait for
// it.
func (t *Table) OthersWant(ino dfs.InodeID, id dfs.SessionID, now time.Time) bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.delegations[ino] != nil || t.requested.byOthers(ino, id, now)
}

// recallDelegationLocked has the holder of a right asked to give it back. One without a stream tells at the
// beginning of the next what it has under way.
func (t *Table) recallDelegationLocked(r *Right) {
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

// resumeLocked takes the rights under which a session has changes under way; see Attach.
func (t *Table) resumeLocked(id dfs.SessionID, named []ID, now time.Time) (refused []ID) {
	kept := map[*Right]bool{}
	for _, n := range named {
		r := t.delegations[n.Inode]
		switch {
		case r == nil:
			r = t.addLocked(n, id, recalling)
		case r.Holder != id || r.ID != n || r.state == fencing:
			refused = append(refused, n)
			continue
		}
		r.state = recalling // its holder knows
		kept[r] = true
	}
	for _, r := range t.delegations {
		switch {
		case r.Holder != id || r.state == fencing || kept[r]:
		case r.Number == 0:
			r.state = aborted // it was asked for on an earlier stream
		default:
			t.removeLocked(r, now)
		}
	}
	return refused
}

// Returned notes that a session has given rights back. It does so only with those that end: one
// that does not may be told to it again.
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

// Told returns how often a session was told of the right to an inode that it has; 0 when it has
// none.
func (t *Table) Told(ino dfs.InodeID, id dfs.SessionID) uint64 {
	t.mu.Lock()
	defer t.mu.Unlock()
	if r := t.delegations[ino]; r != nil && r.Holder == id && r.state != fencing {
		return r.grants
	}
	return 0
}

// Closed ends a session's right to a file that it has not open for writing: nothing of its writes
// is under way. told is what Told returned before that was looked at; false: the session was told
// of the right since, and it must be looked at again.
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

// Untold drops a session's right that the state does not tell of any more, where the latest is
// number: its holder has closed the file.
func (t *Table) Untold(ino dfs.InodeID, id dfs.SessionID, number dfs.Index, now time.Time) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if r := t.delegations[ino]; r != nil && r.Holder == id && r.Number != 0 && r.Number != number && r.state != fencing {
		t.removeLocked(r, now)
	}
}

// EndUntold has a session give back a right that the state does not tell of any more.
func (t *Table) EndUntold(id ID, holder dfs.SessionID) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if r := t.delegations[id.Inode]; r != nil && r.Holder == holder && r.ID == id {
		t.recallDelegationLocked(r)
	}
}

// Press looks after a right that somebody waits for the end of, and says when to do so again.
// silent: its holder cannot trust anything any more and is given up by this call; the caller has to
// see to it that what it has not finished takes no effect, and to call Fenced.
func (t *Table) Press(r *Right, now time.Time) (again time.Duration, silent bool) {
	t.mu.Lock()
	defer t.mu.Unlock()
	left := t.trustLeftLocked(r.Holder, now)
	if left == 0 && r.state == recalling && t.delegations[r.Inode] == r {
		r.state, silent = fencing, true
	}
	return left + ConfirmTimeout, silent
}

// Fenced ends a right whose holder was given up.
func (t *Table) Fenced(r *Right, now time.Time) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.removeLocked(r, now)
	if s := t.sessions[r.Holder]; s != nil {
		s.delegationRecalls = slices.DeleteFunc(s.delegationRecalls, func(id ID) bool { return id == r.ID })
	}
}

// recentRequests remembers who has asked about which inodes during the last LocationsKnown, and perhaps
// the time before that once more.
type recentRequests struct {
	by       [2]map[dfs.InodeID]dfs.SessionID // in the present span and the one before, and by whom; 0: several
	overflow [2]bool                          // there were too many, any may have been asked about
	windowAt time.Time                        // when the present one began
}

func newRecentRequests(now time.Time) recentRequests {
	return recentRequests{by: [2]map[dfs.InodeID]dfs.SessionID{{}, {}}, windowAt: now}
}

// rotate begins a new span when the present one is over.
func (q *recentRequests) rotate(now time.Time) {
	for range 2 {
		if now.Sub(q.windowAt) < LocationsKnown {
			return
		}
		q.by[0], q.by[1] = map[dfs.InodeID]dfs.SessionID{}, q.by[0]
		q.overflow[0], q.overflow[1] = false, q.overflow[0]
		q.windowAt = q.windowAt.Add(LocationsKnown)
	}
	q.windowAt = now
}

// record remembers that a session has asked about an inode.
func (q *recentRequests) record(ino dfs.InodeID, id dfs.SessionID, now time.Time) {
	q.rotate(now)
	before, known := q.by[0][ino]
	switch {
	case known && before != id:
		id = 0
	case !known && len(q.by[0]) >= MaxRights:
		q.overflow[0] = true
		return
	}
	q.by[0][ino] = id
}

// byOthers reports whether others than a session may have asked about an inode lately.
func (q *recentRequests) byOthers(ino dfs.InodeID, id dfs.SessionID, now time.Time) bool {
	q.rotate(now)
	for i := range q.by {
		if by, ok := q.by[i][ino]; ok && by != id || q.overflow[i] {
			return true
		}
	}
	return false
}
