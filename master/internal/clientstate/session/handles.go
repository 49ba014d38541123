package session

import (
	"slices"
	"time"

	"dfs/internal/dfs"
	"dfs/internal/dfserr"
	dfsv1 "dfs/proto/dfs/v1"
)

// A client picks a number for each handle that it opens (OpenRequest.handle), so that a retried
// open or close counts only once. Handles without a number are only counted. A restarted master has
// lost the numbers, so it also only counts the handles that sessions announce again.

// namedHandles are a session's handles by number.
type namedHandles struct {
	byName map[uint64]*namedHandle
	ended  []uint64 // closed ones that are still remembered, oldest first
}

// endedKept is how many closed handles a session remembers, to recognize late duplicates of their
// opens and closes.
const endedKept = 16 * 1024

// namedHandle is one handle.
type namedHandle struct {
	opens   []openAs // the counted opens; several if a retry found another inode under the name
	pending int      // opens under way
	done    bool     // an open has succeeded
	ended   bool
	// mayWrite marks a read handle that the client will exchange for a write handle when it must.
	mayWrite bool
}

type openAs struct {
	inode dfs.InodeID
	write bool
}

// OpenHandle is open for a handle with a number. The caller must call EndOpen afterwards.
func (t *Table) OpenHandle(id dfs.SessionID, ino dfs.InodeID, write bool, name uint64) error {
	if name == 0 {
		return t.open(id, ino, write)
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	s := t.sessions[id]
	if s == nil || s.ending {
		return dfserr.Errorf(dfserr.ErrUnknownSession, "session %d", id)
	}
	if _, dying := t.reclaiming[ino]; dying {
		return dfserr.Errorf(dfserr.ErrStaleInode, "inode %d", ino)
	}
	h := s.named.get(name)
	if h.ended {
		return nil // the client has closed the handle; this is a late duplicate, and its reply is ignored
	}
	h.pending++
	if as := (openAs{ino, write}); !slices.Contains(h.opens, as) {
		h.opens = append(h.opens, as)
		t.countLocked(s, ino, write, time.Now())
	}
	return nil
}

// OpenedLocally counts the read handles that a session has opened locally, under cache leases that
// it still holds.
func (t *Table) OpenedLocally(id dfs.SessionID, opened []*dfsv1.OpenedHandle) {
	if len(opened) == 0 {
		return
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	if s := t.sessions[id]; s != nil {
		t.openedLocallyLocked(s, opened)
	}
}

func (t *Table) openedLocallyLocked(s *session, opened []*dfsv1.OpenedHandle) {
	for _, o := range opened {
		ino := dfs.InodeID(o.GetInode())
		h := s.named.get(o.GetHandle())
		if _, dying := t.reclaiming[ino]; dying || h.ended || len(h.opens) > 0 {
			continue
		}
		h.opens, h.done, h.mayWrite = []openAs{{inode: ino}}, true, o.GetMayWrite()
		t.countLocked(s, ino, false, time.Now())
	}
}

// get returns the handle with a number, and creates it if necessary.
func (n *namedHandles) get(name uint64) *namedHandle {
	h := n.byName[name]
	if h == nil {
		h = &namedHandle{}
		if n.byName == nil {
			n.byName = map[uint64]*namedHandle{}
		}
		n.byName[name] = h
	}
	return h
}

// EndOpen completes a counted open. It uncounts a failed open, unless a duplicate of it has
// succeeded or is in progress.
func (t *Table) EndOpen(id dfs.SessionID, ino dfs.InodeID, write bool, name uint64, ok bool) {
	if name == 0 {
		if !ok {
			t.close(id, ino, write)
		}
		return
	}
	t.mu.Lock()
	s := t.sessions[id]
	if s == nil || s.named.byName[name] == nil {
		t.mu.Unlock()
		return
	}
	h := s.named.byName[name]
	h.pending--
	h.done = h.done || ok
	var writersGone, gone []dfs.InodeID
	if h.pending == 0 && !h.done && !h.ended {
		writersGone, gone = t.dropNamedLocked(s, h)
		delete(s.named.byName, name)
	}
	t.mu.Unlock()
	t.notifyClosed(writersGone, gone)
}

// CloseHandle is close for a handle with a number. An unknown number belongs to a handle that was
// announced after a restart, or to one that was never opened (then ino is 0). A repeated close does
// nothing.
func (t *Table) CloseHandle(id dfs.SessionID, ino dfs.InodeID, write bool, name uint64) {
	if name == 0 {
		t.close(id, ino, write)
		return
	}
	t.mu.Lock()
	s := t.sessions[id]
	if s == nil {
		t.mu.Unlock()
		return
	}
	var writersGone, gone []dfs.InodeID
	h := s.named.byName[name]
	switch {
	case h == nil:
		h = s.named.get(name)
		if open := s.opens[ino]; open != nil && open.announced > 0 {
			open.announced--
			writersGone, gone = t.uncountLocked(s, ino, write)
		}
	case h.ended:
		t.mu.Unlock()
		return
	default:
		writersGone, gone = t.dropNamedLocked(s, h)
	}
	h.ended = true
	s.named.ended = append(s.named.ended, name)
	if len(s.named.ended) > endedKept {
		delete(s.named.byName, s.named.ended[0])
		s.named.ended = s.named.ended[1:]
	}
	t.mu.Unlock()
	t.notifyClosed(writersGone, gone)
}

// dropNamedLocked uncounts all opens of a handle.
func (t *Table) dropNamedLocked(s *session, h *namedHandle) (writersGone, gone []dfs.InodeID) {
	for _, as := range h.opens {
		if s.opens[as.inode] == nil {
			continue // dropped when the session announced its handles without it
		}
		w, g := t.uncountLocked(s, as.inode, as.write)
		writersGone, gone = append(writersGone, w...), append(gone, g...)
	}
	h.opens = nil
	return writersGone, gone
}
