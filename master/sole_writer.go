package master

import (
	"context"
	"time"

	"dfs/internal/dfs"
)

// Sole writers. While a file's tail is open its length changes without a command, so nobody may
// cache it, except the one who makes all the changes: the session that alone has had the file open
// for writing since its tail was last settled. It keeps the length itself
// (docs/adr/0016-sole-writer.md).
//
// That a tail is not open means that nobody can write to the file's chunks: either its only writer
// has closed it in order (beginClosingBy), or settleTail has fenced it after the writers had gone.
// So who has the file open for writing when its tail is not open, and finds no other writer, is
// alone. It stays so until
//   - another session opens the file for writing, or is told by any other way where its chunks are,
//     to write to them: letWrite;
//   - it ends, whereupon its late writes may come at any time until the tail is settled.
// After a restart of the master nobody is alone before a tail has been settled.

// maxSole bounds the files whose only writer is remembered, those without writers included, of
// which the tails are not settled yet.
const maxSole = 1 << 17

// soleClaim is a session's claim to be the only writer of a file.
type soleClaim struct {
	session dfs.SessionID
	proven  bool // the tail was seen not to be open after the claim had been made
}

// claimSole claims for a session that it is the only writer of an inode, which it has open for
// writing; nil when it is not, or the claim has been made before. The caller looks at the tail
// after that, and proves the claim or takes it back: whoever was told of the file's chunks before
// the claim has opened the tail.
func (t *sessionTable) claimSole(id dfs.SessionID, ino dfs.InodeID) *soleClaim {
	t.mu.Lock()
	defer t.mu.Unlock()
	s, total := t.sessions[id], t.inodes[ino]
	if len(t.unannounced) > 0 || s == nil || s.ending || s.opens[ino] == nil || s.opens[ino].writers != total.writers || total.writers == 0 || t.sole[ino] != nil {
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

// proveSole ends the examination of a claim.
func (t *sessionTable) proveSole(ino dfs.InodeID, c *soleClaim, ok bool) {
	t.mu.Lock()
	defer t.mu.Unlock()
	switch {
	case t.sole[ino] != c: // spoilt meanwhile
	case ok:
		c.proven = true
	default:
		delete(t.sole, ino)
	}
}

// forgetIdleSoleLocked forgets the only writers of files that nobody has open for writing.
func (t *sessionTable) forgetIdleSoleLocked() {
	for ino := range t.sole {
		if total := t.inodes[ino]; total == nil || total.writers == 0 {
			delete(t.sole, ino)
		}
	}
}

// soleWriter returns the session that alone has written an inode since its tail was settled, 0 when
// that is not known.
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

// recordWriter notes that a session is told where a file's chunks are, to write to them: nobody else
// is its only writer any more. It reports whether the session is.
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

// writerRing remembers who may have been told last where to write.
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

// others reports whether another session may have been told of an inode since entry number since
// was the next.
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

// writerMark returns a moment, for toldOthers.
func (t *sessionTable) writerMark() uint64 {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.recentWriters.next
}

// otherWriterSince reports whether a session other than the one named may have been told since a moment
// where to write to an inode.
func (t *sessionTable) otherWriterSince(ino dfs.InodeID, id dfs.SessionID, since uint64) bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.recentWriters.others(ino, id, since)
}

// dropSoleClaimsLocked ends all claims of a session.
func (t *sessionTable) dropSoleClaimsLocked(id dfs.SessionID) {
	for ino, c := range t.sole {
		if c.session == id {
			delete(t.sole, ino)
		}
	}
}

// forgetSole forgets who wrote an inode, whose tail is settled, unless it has been opened for
// writing again.
func (t *sessionTable) forgetSole(ino dfs.InodeID) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if total := t.inodes[ino]; total == nil || total.writers == 0 {
		delete(t.sole, ino)
	}
}

// openedToWrite is called when a session has a file open for writing, and is counted: others hold
// no lease on it when the answer leaves, and if there are none the session is its sole writer. made
// says that this call has made the file, after the moment since.
func (l *leader) openedToWrite(ctx context.Context, session dfs.SessionID, id dfs.InodeID, made bool, since uint64) error {
	l.rights.Recall(id, session, time.Now())
	depsOf(ctx).inode(id)
	claim := l.sessions.claimSole(session, id)
	if claim == nil {
		return nil
	}
	if made && !l.sessions.otherWriterSince(id, session, since) {
		l.sessions.proveSole(id, claim, true) // it has a chunk, perhaps, of which nobody knows
		return nil
	}
	n, err := l.inode(id)
	l.sessions.proveSole(id, claim, err == nil && !n.TailOpen)
	return err
}

// letWrite is called when it has been found out where a file's chunks are, and before a session is
// told, to write to them. From when the answer leaves it may do so, handle or not. Until the call
// is over nobody settles the tail (beginUse).
func (l *leader) letWrite(ctx context.Context, session dfs.SessionID, id dfs.InodeID) {
	keep := session
	if !l.sessions.recordWriter(id, session) {
		keep = 0 // it does not keep the length itself
	}
	l.rights.Recall(id, keep, time.Now())
	depsOf(ctx).inode(id)
}
