package rights

import (
	"slices"
	"time"

	"dfs/internal/dfs"
	"dfs/internal/dfserr"
)

// A session with a lease on a directory may let its kernel keep the directory's name
// (docs/adr/0052-names-in-the-kernel.md). The name outlives the lease, so the session says which it
// has when it gives leases up. One whose trust has lapsed has none.

// naming is a name that a session's kernel may have beyond its lease.
type naming struct {
	session dfs.SessionID
	until   time.Time
	gone    chan struct{} // closed when the session has had it forgotten; nil: it was not asked
}

// namings are all of them.
type namings struct {
	of    map[dfs.InodeID][]*naming
	order []namedAt // oldest first
}

type namedAt struct {
	dir dfs.InodeID
	n   *naming
}

// drop forgets the namings of a directory that match.
func (s *namings) drop(dir dfs.InodeID, match func(*naming) bool) {
	if s.of[dir] = slices.DeleteFunc(s.of[dir], match); len(s.of[dir]) == 0 {
		delete(s.of, dir)
	}
}

// expire forgets those that are over.
func (s *namings) expire(now time.Time) {
	for ; len(s.order) > 0 && !now.Before(s.order[0].n.until); s.order = s.order[1:] {
		s.drop(s.order[0].dir, func(n *naming) bool { return n == s.order[0].n })
	}
}

// Named takes a session's word on which names its kernel has forgotten, and which it may have. It
// comes before the Attach or Heard by which their leases end. ErrBusy: there are too many, and the
// stream must end.
func (t *Table) Named(id dfs.SessionID, forgotten, kept []dfs.InodeID, now time.Time) error {
	if len(forgotten)+len(kept) == 0 {
		return nil
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	for _, dir := range forgotten {
		t.named.drop(dir, func(n *naming) bool {
			if n.session == id && n.gone != nil {
				close(n.gone)
			}
			return n.session == id
		})
	}
	if t.named.expire(now); len(t.named.order)+len(kept) > maxLeases {
		return dfserr.Errorf(dfserr.ErrBusy, "session %d keeps the names of %d more directories", id, len(kept))
	}
	for _, dir := range kept {
		n := &naming{session: id, until: now.Add(dfs.NameKept)}
		t.named.of[dir] = append(t.named.of[dir], n)
		t.named.order = append(t.named.order, namedAt{dir, n})
	}
	return nil
}

// Withhold gives no session but one a lease on some directories, until release is called.
func (t *Table) Withhold(dirs []dfs.InodeID, but dfs.SessionID) (release func()) {
	t.mu.Lock()
	defer t.mu.Unlock()
	for _, dir := range dirs {
		t.withheld[dir] = append(t.withheld[dir], but)
	}
	return func() {
		t.mu.Lock()
		defer t.mu.Unlock()
		for _, dir := range dirs {
			if t.withheld[dir] = without(t.withheld[dir], but); len(t.withheld[dir]) == 0 {
				delete(t.withheld, dir)
			}
		}
	}
}

// AskNames asks the sessions but one to have the names of some directories forgotten. Their leases
// are withheld, and have ended. Each channel is closed when a session has answered.
func (t *Table) AskNames(dirs []dfs.InodeID, but dfs.SessionID, now time.Time) (gone []<-chan struct{}) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.named.expire(now)
	for _, dir := range dirs {
		for _, n := range t.named.of[dir] {
			s := t.sessions[n.session]
			if n.session == but || s == nil { // a session ends after its mount, or long after its trust
				continue
			}
			if n.gone == nil {
				n.gone = make(chan struct{})
			}
			if !slices.Contains(s.names, dir) {
				s.names = append(s.names, dir)
				s.poke()
			}
			gone = append(gone, n.gone)
		}
	}
	return gone
}

// OthersKnow reports whether a session other than the one named may answer for an inode from
// memory, or have its name in a kernel.
func (t *Table) OthersKnow(ino dfs.InodeID, id dfs.SessionID, now time.Time) bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	if n := t.inodes[ino]; t.unknown != nil || n != nil && (anyBut(n.holders, id) || anyBut(n.left, id)) {
		return true
	}
	return slices.ContainsFunc(t.named.of[ino], func(n *naming) bool { return n.session != id && now.Before(n.until) })
}

func anyBut(list []dfs.SessionID, id dfs.SessionID) bool {
	return slices.ContainsFunc(list, func(other dfs.SessionID) bool { return other != id })
}
