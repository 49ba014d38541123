package coherence

import (
	"slices"
	"time"

	"dfs/internal/dfs"
	"dfs/internal/dfserr"
)

// A session with a lease on a directory may let its kernel cache the directory's name
// (docs/design/caching.md). The cached name outlives the lease, so the session reports its cached
// names when it gives up leases. The leader does not wait for a session whose trust period has
// lapsed to invalidate its names.

// maxKernelNames bounds the kernel names of one session.
const maxKernelNames = 1 << 19

// kernelName is a directory name that a session's kernel may still cache after the lease ended.
type kernelName struct {
	dir         dfs.InodeID
	session     dfs.SessionID
	until       time.Time
	invalidated chan struct{} // closed when the session confirms the invalidation; nil: not requested
}

// kernelNameSet holds the kernel names of all sessions.
type kernelNameSet struct {
	byDir map[dfs.InodeID]map[dfs.SessionID]*kernelName
	count map[dfs.SessionID]int // entries in order, per session
	order []*kernelName         // the queue that expire scans; may include dropped names
}

func (s *kernelNameSet) add(id dfs.SessionID, dir dfs.InodeID, now time.Time) {
	s.expire(now)
	n := s.byDir[dir][id]
	if n == nil {
		if n = (&kernelName{dir: dir, session: id}); s.byDir[dir] == nil {
			s.byDir[dir] = map[dfs.SessionID]*kernelName{}
		}
		s.byDir[dir][id], s.order = n, append(s.order, n)
		s.count[id]++
	}
	n.until = now.Add(dfs.NameKept)
}

func (s *kernelNameSet) drop(n *kernelName) {
	if delete(s.byDir[n.dir], n.session); len(s.byDir[n.dir]) == 0 {
		delete(s.byDir, n.dir)
	}
}

// expire checks the first two names in the queue, which is more than are added between calls. It
// moves an unexpired name to the end.
func (s *kernelNameSet) expire(now time.Time) {
	for range min(2, len(s.order)) {
		n := s.order[0]
		s.order = s.order[1:]
		if s.byDir[n.dir][n.session] == n {
			if now.Before(n.until) {
				s.order = append(s.order, n)
				continue
			}
			s.drop(n)
		}
		if s.count[n.session]--; s.count[n.session] == 0 {
			delete(s.count, n.session)
		}
	}
}

// UpdateKernelNames records which names a session's kernel has forgotten and which it may still
// cache. The caller must call it before it passes on the message that ends the leases on these
// directories, by Attach or [Table.KeepAlive]. ErrBusy means that there are too many names; the
// caller must close the stream.
func (t *Table) UpdateKernelNames(id dfs.SessionID, stream uint64, forgotten, kept []dfs.InodeID, now time.Time) error {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.kernelNames.expire(now)
	for _, dir := range forgotten {
		if n := t.kernelNames.byDir[dir][id]; n != nil && n.invalidated != nil && t.sessionOnStreamLocked(id, stream) != nil {
			close(n.invalidated)
			t.kernelNames.drop(n)
		}
	}
	if len(kept) > 0 && t.kernelNames.count[id]+len(kept) > maxKernelNames {
		for range len(t.kernelNames.order) / 2 {
			t.kernelNames.expire(now)
		}
		return dfserr.Errorf(dfserr.ErrBusy, "session %d cannot cache the entries of %d more directories", id, len(kept))
	}
	for _, dir := range kept {
		t.kernelNames.add(id, dir, now)
	}
	return nil
}

// AddKernelName records that a session's kernel may cache the name of a directory that the session
// created without getting a lease on it.
func (t *Table) AddKernelName(id dfs.SessionID, dir dfs.InodeID, now time.Time) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.kernelNames.add(id, dir, now)
}

// Withhold suspends new leases on the directories, for all sessions but one, until the caller calls
// release.
func (t *Table) Withhold(dirs []dfs.InodeID, except dfs.SessionID) (release func()) {
	t.mu.Lock()
	defer t.mu.Unlock()
	for _, dir := range dirs {
		t.withheld[dir] = append(t.withheld[dir], except)
	}
	return func() {
		t.mu.Lock()
		defer t.mu.Unlock()
		for _, dir := range dirs {
			if t.withheld[dir] = without(t.withheld[dir], except); len(t.withheld[dir]) == 0 {
				delete(t.withheld, dir)
			}
		}
	}
}

// InvalidateKernelNames asks all sessions but one to invalidate the names of the directories in
// their kernels. The caller must have withheld and recalled the leases on them. Each returned
// channel is closed when a session has confirmed.
func (t *Table) InvalidateKernelNames(dirs []dfs.InodeID, except dfs.SessionID, now time.Time) (gone []<-chan struct{}) {
	t.mu.Lock()
	defer t.mu.Unlock()
	for _, dir := range dirs {
		for _, n := range t.kernelNames.byDir[dir] {
			s := t.sessions[n.session]
			if n.session == except || !now.Before(n.until) || s == nil || s.lapsed(now) { // a session ends only after unmount or a lapse
				continue
			}
			if n.invalidated == nil {
				n.invalidated = make(chan struct{})
			}
			if !slices.Contains(s.names, dir) {
				s.names = append(s.names, dir)
				s.notify()
			}
			gone = append(gone, n.invalidated)
		}
	}
	return gone
}

// CachedByOthers reports whether any other session may cache the inode, or its name in a kernel.
func (t *Table) CachedByOthers(ino dfs.InodeID, id dfs.SessionID, now time.Time) bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	if n := t.inodes[ino]; t.unreconnected != nil || n != nil && (containsOther(n.holders.Members(), id) || containsOther(n.unconfirmed.Members(), id)) {
		return true
	}
	for other, n := range t.kernelNames.byDir[ino] {
		if other != id && now.Before(n.until) {
			return true
		}
	}
	return false
}

func containsOther(list []dfs.SessionID, id dfs.SessionID) bool {
	return slices.ContainsFunc(list, func(other dfs.SessionID) bool { return other != id })
}
