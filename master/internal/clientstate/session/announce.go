package session

import (
	"time"

	"dfs/internal/dfs"
	"dfs/internal/dfserr"
	dfsv1 "dfs/proto/dfs/v1"
)

// This file counts the handles that a session lists when its keep-alive stream begins.

// staleOpenAfter is how long a handle is kept that its session no longer announces. It is longer
// than the reply to an open can be in flight.
const staleOpenAfter = time.Minute

// Announce takes the full list of a session's handles; an inode that is listed n times has n
// handles. New handles count as writers, because the list has no modes. Known handles that are not
// listed are dropped, unless they are too recent to be in the list. opened lists further read
// handles that the client has opened locally.
func (t *Table) Announce(id dfs.SessionID, inodes []dfs.InodeID, opened []*dfsv1.OpenedHandle) error {
	var closed []dfs.InodeID // since an earlier list
	defer func() { t.CloseAnnounced(id, closed) }()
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
		if _, dying := t.reclaiming[ino]; dying {
			continue
		}
		for ; known < n; known++ {
			t.countLocked(s, ino, true, now)
			s.opens[ino].announced++
		}
	}
	t.openedLocallyLocked(s, opened)
	for _, o := range opened {
		counts[dfs.InodeID(o.GetInode())]++
	}
	for ino, h := range s.opens {
		if counts[ino] == 0 && now.Sub(h.at) > staleOpenAfter {
			t.dropLocked(s, ino)
		} else if counts[ino] == 0 && h.announced > 0 {
			closed = append(closed, ino)
		}
	}
	delete(t.unannounced, id)
	return nil
}

// CloseAnnounced uncounts those of a session's handles on the inodes that are known only from
// Announce. Handles that the session has opened with this leader stay.
func (t *Table) CloseAnnounced(id dfs.SessionID, inodes []dfs.InodeID) {
	if len(inodes) == 0 {
		return
	}
	var writersGone, gone []dfs.InodeID
	t.mu.Lock()
	s := t.sessions[id]
	for _, ino := range inodes {
		for s != nil && s.opens[ino] != nil && s.opens[ino].announced > 0 {
			s.opens[ino].announced--
			w, g := t.uncountLocked(s, ino, true)
			writersGone, gone = append(writersGone, w...), append(gone, g...)
		}
	}
	t.mu.Unlock()
	t.notifyClosed(writersGone, gone)
}
