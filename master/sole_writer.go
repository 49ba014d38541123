package master

import (
	"context"
	"time"

	"dfs/internal/dfs"
)

// Sole writers (docs/adr/0016-sole-writer.md). While a file's tail is open, its length changes
// without a command, so no client may cache it. The exception is the sole writer: the only session
// that has had the file open for writing since the tail was last finalized. It tracks the length
// itself.
//
// While a tail is not open, no client can write to the file's chunks: either the only writer closed
// it cleanly (beginClosingBy), or finalizeTail fenced it after the writers had gone. A session that
// has such a file open for writing, and finds no other writer, is therefore the sole writer until
//   - another session opens the file for writing, or gets write locations in any other way
//     (letWrite), or
//   - the session ends, after which its late writes may arrive until the tail is finalized.
//
// After a restart of the master, a file has no sole writer until its tail has been finalized.

// maxSole bounds the files whose sole writer is remembered, including closed files whose tails are
// not finalized yet.
const maxSole = 1 << 17

// soleClaim is a session's claim to be the only writer of a file.
type soleClaim struct {
	session dfs.SessionID
	proven  bool // the tail was seen closed after the claim was made
}

// claimSole claims that a session is the only writer of an inode that it has open for writing. It
// returns nil if that is not so, or a claim exists. The caller then checks the tail and calls
// proveSole: any session that got write locations before the claim has opened the tail.
func (t *sessionTable) claimSole(id dfs.SessionID, ino dfs.InodeID) *soleClaim {
	t.mu.Lock()
	defer t.mu.Unlock()
	s, total := t.sessions[id], t.inodes[ino]
	if len(t.unannounced) > 0 || s == nil || s.ending || s.opens[ino] == nil ||
		s.opens[ino].writers != total.writers || total.writers == 0 || t.sole[ino] != nil {
		return nil
	}
	if len(t.sole) >= maxSole {
		t.forgetIdleSoleLocked()
	}
	if len(t.sole) >= maxSole {
		return nil
	}
	c := &soleClaim{session: id}
	t.sole[ino] = c
	return c
}

// proveSole confirms or withdraws a claim.
func (t *sessionTable) proveSole(ino dfs.InodeID, c *soleClaim, ok bool) {
	t.mu.Lock()
	defer t.mu.Unlock()
	switch {
	case t.sole[ino] != c: // invalidated meanwhile
	case ok:
		c.proven = true
	default:
		delete(t.sole, ino)
	}
}

// forgetIdleSoleLocked drops the claims on files that no session has open for writing.
func (t *sessionTable) forgetIdleSoleLocked() {
	for ino := range t.sole {
		if total := t.inodes[ino]; total == nil || total.writers == 0 {
			delete(t.sole, ino)
		}
	}
}

// soleWriter returns the only session that has written an inode since its tail was finalized, or 0
// if none is known.
func (t *sessionTable) soleWriter(ino dfs.InodeID) dfs.SessionID {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.soleWriterLocked(ino)
}

func (t *sessionTable) soleWriterLocked(ino dfs.InodeID) dfs.SessionID {
	if c := t.sole[ino]; c != nil && c.proven {
		return c.session
	}
	return 0
}

// recordWriter records that a session gets write locations for a file, which ends any other
// session's claim. It reports whether this session is the sole writer.
func (t *sessionTable) recordWriter(ino dfs.InodeID, id dfs.SessionID) (sole bool) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.recordWriterLocked(ino, id)
	return t.soleWriterLocked(ino) == id
}

func (t *sessionTable) recordWriterLocked(ino dfs.InodeID, id dfs.SessionID) {
	t.recentWriters.record(ino, id)
	if c := t.sole[ino]; c != nil && c.session != id {
		delete(t.sole, ino)
	}
}

// writerRing remembers the sessions that may have got write locations most recently.
type writerRing struct {
	next uint64 // number of the next entry
	last [1024]struct {
		inode   dfs.InodeID
		session dfs.SessionID
	}
}

func (r *writerRing) record(ino dfs.InodeID, id dfs.SessionID) {
	e := &r.last[r.next%uint64(len(r.last))]
	e.inode, e.session = ino, id
	r.next++
}

// others reports whether a session other than id may have been recorded for an inode from entry
// number since on.
func (r *writerRing) others(ino dfs.InodeID, id dfs.SessionID, since uint64) bool {
	if r.next-since > uint64(len(r.last)) {
		return true
	}
	for n := since; n < r.next; n++ {
		if e := &r.last[n%uint64(len(r.last))]; e.inode == ino && e.session != id {
			return true
		}
	}
	return false
}

// writerMark returns the current position in the ring, for otherWriterSince.
func (t *sessionTable) writerMark() uint64 {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.recentWriters.next
}

// otherWriterSince reports whether a session other than id may have got write locations for an
// inode since a writerMark.
func (t *sessionTable) otherWriterSince(ino dfs.InodeID, id dfs.SessionID, since uint64) bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.recentWriters.others(ino, id, since)
}

// dropSoleClaimsLocked drops all claims of a session.
func (t *sessionTable) dropSoleClaimsLocked(id dfs.SessionID) {
	for ino, c := range t.sole {
		if c.session == id {
			delete(t.sole, ino)
		}
	}
}

// forgetSole drops the claim on an inode whose tail is finalized, unless it is open for writing
// again.
func (t *sessionTable) forgetSole(ino dfs.InodeID) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if total := t.inodes[ino]; total == nil || total.writers == 0 {
		delete(t.sole, ino)
	}
}

// openedToWrite runs after a session's write handle has been counted. It recalls other sessions'
// leases before the reply is sent, and makes the session the sole writer if there is no other. made
// means that this call created the file, after the writerMark since.
func (l *leader) openedToWrite(ctx context.Context, session dfs.SessionID, id dfs.InodeID, made bool, since uint64) error {
	l.coherence.Recall(id, session, time.Now())
	depsOf(ctx).inode(id)
	claim := l.sessions.claimSole(session, id)
	if claim == nil {
		return nil
	}
	if made && !l.sessions.otherWriterSince(id, session, since) {
		l.sessions.proveSole(id, claim, true) // it may have a chunk, but no other session knows of it
		return nil
	}
	n, err := l.inode(id)
	l.sessions.proveSole(id, claim, err == nil && !n.TailOpen)
	return err
}

// letWrite runs after a file's chunks have been looked up and before a session gets them for
// writing. Once the reply is sent the session can write, even without a handle. The tail is not
// finalized until the call ends (beginUse).
func (l *leader) letWrite(ctx context.Context, session dfs.SessionID, id dfs.InodeID) {
	keep := session
	if !l.sessions.recordWriter(id, session) {
		keep = 0 // it is not the sole writer, so its own lease is recalled too
	}
	l.coherence.Recall(id, keep, time.Now())
	depsOf(ctx).inode(id)
}
