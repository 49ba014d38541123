package coherence

import (
	"slices"
	"time"

	"dfs/internal/dfs"
	"dfs/internal/smallset"
)

// Limits on leases.
const (
	maxSessionLeases = 1 << 17
	// A session at the lease limit has its oldest 1/recallShare leases recalled.
	recallShare = 16
)

// inode holds the lease state of one inode.
type inode struct {
	holders     smallset.Set[dfs.SessionID]
	unconfirmed smallset.Set[dfs.SessionID] // sessions that have not confirmed the recall
	truncations int                         // truncations in progress
	waits       []*Wait
}

// blocked reports whether replies about the inode must wait. No lease is granted on a blocked
// inode.
func (n *inode) blocked() bool { return n.unconfirmed.Len() > 0 || n.truncations > 0 }

// Lease tries to grant a session a lease on an inode that was read as of index at, and reports
// whether it did. The caller must call it before it sends its reply.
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
	if t.leases >= t.limits.Leases || len(s.leases) >= maxSessionLeases {
		t.shrinkLocked(id, s, now)
		return false
	}
	if n == nil {
		n = &inode{}
		t.inodes[ino] = n
	}
	n.holders.Add(id)
	s.leases[ino] = struct{}{}
	s.order = append(s.order, ino)
	t.leases++
	return true
}

// shrinkLocked recalls the oldest of a session's leases.
func (t *Table) shrinkLocked(id dfs.SessionID, s *session, now time.Time) {
	for want := len(s.leases)/recallShare + 1; want > 0 && len(s.order) > 0; s.order = s.order[1:] {
		if _, ok := s.leases[s.order[0]]; ok {
			t.recallOneLocked(s.order[0], t.inodes[s.order[0]], id, s, now)
			want--
		}
	}
}

// Recall recalls all leases on an inode except that of session keep, because a session is about to
// change the inode without a command. The caller must wait for the recall itself.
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

// Recalling reports whether any session has yet to confirm the recall of its lease on an inode.
func (t *Table) Recalling(ino dfs.InodeID) bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	n := t.inodes[ino]
	return n != nil && n.unconfirmed.Len() > 0
}

// Leased reports whether any session holds a lease on an inode or has not confirmed its recall.
func (t *Table) Leased(ino dfs.InodeID) bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	n := t.inodes[ino]
	return n != nil && n.holders.Len()+n.unconfirmed.Len() > 0
}

// Unshared reports whether only the given session can hold a lease on an inode. It recalls the
// leases of other sessions, so that a later call returns true.
func (t *Table) Unshared(ino dfs.InodeID, id dfs.SessionID, now time.Time) bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	n := t.inodes[ino]
	return t.unreconnected == nil && (n == nil || !t.recallLocked(ino, n, id, now))
}

// recallLocked recalls all leases on an inode except that of session keep. It reports whether
// replies about the inode must wait.
func (t *Table) recallLocked(ino dfs.InodeID, n *inode, keep dfs.SessionID, now time.Time) bool {
	for _, id := range slices.Clone(n.holders.Members()) {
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

// recallOneLocked recalls one session's lease on an inode.
func (t *Table) recallOneLocked(ino dfs.InodeID, n *inode, id dfs.SessionID, s *session, now time.Time) {
	n.holders.Remove(id)
	delete(s.leases, ino)
	t.leases--
	if !n.blocked() {
		t.blocked.Add(1)
	}
	n.unconfirmed.Add(id)
	t.inodes[ino] = n // dropLeasesLocked may just have removed the entry
	s.recalls[ino] = struct{}{}
	t.watchExpiryLocked(id, s)
	if len(s.queue) == 0 {
		s.queueAt = now
	}
	s.queue = append(s.queue, ino)
	s.notify()
}

// confirmLocked records that a session has confirmed the recall of an inode.
func (t *Table) confirmLocked(id dfs.SessionID, s *session, ino dfs.InodeID) {
	if _, ok := s.recalls[ino]; !ok {
		return
	}
	delete(s.recalls, ino)
	n := t.inodes[ino]
	n.unconfirmed.Remove(id)
	t.unblockLocked(ino, n)
}

// dropLeasesLocked removes all leases of a session that no longer trusts them.
func (t *Table) dropLeasesLocked(id dfs.SessionID, s *session) {
	for ino := range s.leases {
		n := t.inodes[ino]
		n.holders.Remove(id)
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
	if n.holders.Len() == 0 && !n.blocked() {
		delete(t.inodes, ino)
	}
}

// unblockLocked releases the waits on an inode if it is no longer blocked.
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
