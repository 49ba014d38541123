package rights

import (
	"slices"
	"time"

	"dfs/internal/dfs"
)

// Bounds of the leases.
const (
	maxLeases        = 1 << 19
	maxSessionLeases = 1 << 17
	// recallShare is the part of a session's leases that is called back, oldest first, when it has
	// as many as it may.
	recallShare = 16
)

// inode is an inode that somebody has, or had, a lease on.
type inode struct {
	holders     []dfs.SessionID
	unconfirmed []dfs.SessionID // have not confirmed the recall
	truncations int             // truncations that are not over
	waits       []*Wait
}

// blocked reports whether answers about the inode must wait. Meanwhile no lease is granted.
func (n *inode) blocked() bool { return len(n.unconfirmed) > 0 || n.truncations > 0 }

// Lease gives a session a lease on an inode as it was at an index, or does not. The caller must not
// have answered yet.
func (t *Table) Lease(id dfs.SessionID, ino dfs.InodeID, at dfs.Index, now time.Time) bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	s := t.sessions[id]
	if s == nil || t.changed.since(ino, at) || s.lapsed(now) {
		return false
	}
	if _, ok := s.leases[ino]; ok {
		return true
	}
	n := t.inodes[ino]
	if n != nil && n.blocked() || containsOther(t.withheld[ino], id) {
		return false
	}
	if t.leases >= maxLeases || len(s.leases) >= maxSessionLeases {
		t.shrinkLocked(id, s, now)
		return false
	}
	if n == nil {
		n = &inode{}
		t.inodes[ino] = n
	}
	n.holders = append(n.holders, id)
	s.leases[ino] = struct{}{}
	s.order = append(s.order, ino)
	t.leases++
	return true
}

// shrinkLocked calls back a share of a session's leases, the oldest.
func (t *Table) shrinkLocked(id dfs.SessionID, s *session, now time.Time) {
	for want := len(s.leases)/recallShare + 1; want > 0 && len(s.order) > 0; s.order = s.order[1:] {
		if _, ok := s.leases[s.order[0]]; ok {
			t.recallOneLocked(s.order[0], t.inodes[s.order[0]], id, s, now)
			want--
		}
	}
}

// Recall calls back the leases of others than keep on an inode that a session is about to change by
// other ways than commands. Awaiting it is the caller's.
func (t *Table) Recall(ino dfs.InodeID, keep dfs.SessionID, now time.Time) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.unreconnected != nil {
		t.grace.changed[ino] = struct{}{}
	}
	if n := t.inodes[ino]; n != nil {
		t.recallLocked(ino, n, keep, now)
	}
}

// Recalling reports whether somebody has not confirmed yet that he has given up his lease on an
// inode.
func (t *Table) Recalling(ino dfs.InodeID) bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	n := t.inodes[ino]
	return n != nil && len(n.unconfirmed) > 0
}

// Leased reports whether any session has a lease on an inode, or has not confirmed its recall.
func (t *Table) Leased(ino dfs.InodeID) bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	n := t.inodes[ino]
	return n != nil && len(n.holders)+len(n.unconfirmed) > 0
}

// Unshared reports whether no session but the one named can have a lease on an inode. If others
// have, theirs are called back, so that it is true a little later.
func (t *Table) Unshared(ino dfs.InodeID, id dfs.SessionID, now time.Time) bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	n := t.inodes[ino]
	return t.unreconnected == nil && (n == nil || !t.recallLocked(ino, n, id, now))
}

// recallLocked calls back the leases on an inode, but for that of the session keep. It reports
// whether answers about the inode must wait.
func (t *Table) recallLocked(ino dfs.InodeID, n *inode, keep dfs.SessionID, now time.Time) bool {
	for _, id := range slices.Clone(n.holders) {
		s := t.sessions[id]
		switch {
		case id == keep:
		case s.lapsed(now):
			t.dropLeasesLocked(id, s)
		default:
			t.recallOneLocked(ino, n, id, s, now)
		}
	}
	return n.blocked()
}

// recallOneLocked calls back a session's lease on an inode.
func (t *Table) recallOneLocked(ino dfs.InodeID, n *inode, id dfs.SessionID, s *session, now time.Time) {
	n.holders = without(n.holders, id)
	delete(s.leases, ino)
	t.leases--
	if !n.blocked() {
		t.blocked.Add(1)
	}
	n.unconfirmed = append(n.unconfirmed, id)
	t.inodes[ino] = n // the last holder may have been voided a moment ago
	s.recalls[ino] = struct{}{}
	if len(s.queue) == 0 {
		s.queueAt = now
	}
	s.queue = append(s.queue, ino)
	s.notify()
}

// confirmLocked ends a session's part in the recall of an inode.
func (t *Table) confirmLocked(id dfs.SessionID, s *session, ino dfs.InodeID) {
	if _, ok := s.recalls[ino]; !ok {
		return
	}
	delete(s.recalls, ino)
	n := t.inodes[ino]
	n.unconfirmed = without(n.unconfirmed, id)
	t.unblockLocked(ino, n)
}

// dropLeasesLocked takes all leases of a session that cannot trust them any more.
func (t *Table) dropLeasesLocked(id dfs.SessionID, s *session) {
	for ino := range s.leases {
		n := t.inodes[ino]
		n.holders = without(n.holders, id)
		t.dropIdleLocked(ino, n)
	}
	t.leases -= len(s.leases)
	clear(s.leases)
	for ino := range s.recalls {
		t.confirmLocked(id, s, ino)
	}
	s.order, s.queue, s.sent, s.accesses = nil, nil, nil, nil
}

func (t *Table) dropIdleLocked(ino dfs.InodeID, n *inode) {
	if len(n.holders) == 0 && !n.blocked() {
		delete(t.inodes, ino)
	}
}

// unblockLocked ends the waits for an inode about which answers may leave again.
func (t *Table) unblockLocked(ino dfs.InodeID, n *inode) {
	if n.blocked() {
		return
	}
	for _, w := range n.waits {
		if w.pending--; w.pending == 0 {
			delete(t.waits, w.index)
			close(w.done)
		}
	}
	n.waits = nil
	t.blocked.Add(-1)
	t.dropIdleLocked(ino, n)
}
