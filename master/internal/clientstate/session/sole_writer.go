package session

import "dfs/internal/dfs"

// Sole writers (docs/design/caching.md). While a file's tail is open, its length changes
// without a command, so no client may cache it. The exception is the sole writer: the only session
// that has had the file open for writing since the tail was last finalized. It tracks the length
// itself.
//
// While a tail is not open, no client can write to the file's chunks: either the only writer closed
// it cleanly (BeginFinalizeBy), or finalizeTail fenced it after the writers had gone. A session
// that has such a file open for writing, and finds no other writer, is therefore the sole writer
// until
//   - another session opens the file for writing, or gets write locations in any other way
//     (letWrite), or
//   - the session ends, after which its late writes may arrive until the tail is finalized.
//
// After a restart of the master, a file has no sole writer until its tail has been finalized.

// maxSole bounds the files whose sole writer is remembered, including closed files whose tails are
// not finalized yet.
const maxSole = 1 << 17

// soleSweepEvery is the least number of claims between two walks over a full table.
const soleSweepEvery = 1024

// SoleClaim is a session's claim to be the only writer of a file.
type SoleClaim struct {
	session dfs.SessionID
	proven  bool // the tail was seen closed after the claim was made
}

// ClaimSole claims that a session is the only writer of an inode that it has open for writing. It
// returns nil if that is not so, or a claim exists. The caller then checks the tail and calls
// ProveSole: any session that got write locations before the claim has opened the tail.
func (t *Table) ClaimSole(id dfs.SessionID, ino dfs.InodeID) *SoleClaim {
	t.mu.Lock()
	defer t.mu.Unlock()
	s, total := t.sessions[id], t.inodes[ino]
	if len(t.unannounced) > 0 || s == nil || s.ending || s.opens[ino] == nil ||
		s.opens[ino].writers != total.writers || total.writers == 0 || t.sole[ino] != nil {
		return nil
	}
	if t.soleSweepIn = max(0, t.soleSweepIn-1); len(t.sole) >= maxSole && t.soleSweepIn == 0 {
		t.forgetIdleSoleLocked()
		t.soleSweepIn = soleSweepEvery
	}
	if len(t.sole) >= maxSole {
		return nil
	}
	c := &SoleClaim{session: id}
	t.sole[ino] = c
	s.sole.Add(ino)
	return c
}

// ProveSole confirms or withdraws a claim.
func (t *Table) ProveSole(ino dfs.InodeID, c *SoleClaim, ok bool) {
	t.mu.Lock()
	defer t.mu.Unlock()
	switch {
	case t.sole[ino] != c: // invalidated meanwhile
	case ok:
		c.proven = true
	default:
		t.dropSoleLocked(ino)
	}
}

// forgetIdleSoleLocked drops the claims on files that no session has open for writing.
func (t *Table) forgetIdleSoleLocked() {
	for ino := range t.sole {
		if total := t.inodes[ino]; total == nil || total.writers == 0 {
			t.dropSoleLocked(ino)
		}
	}
}

// SoleWriter returns the only session that has written an inode since its tail was finalized, or 0
// if none is known.
func (t *Table) SoleWriter(ino dfs.InodeID) dfs.SessionID {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.soleWriterLocked(ino)
}

func (t *Table) soleWriterLocked(ino dfs.InodeID) dfs.SessionID {
	if c := t.sole[ino]; c != nil && c.proven {
		return c.session
	}
	return 0
}

// RecordWriter records that a session gets write locations for a file, which ends any other
// session's claim. It reports whether this session is the sole writer.
func (t *Table) RecordWriter(ino dfs.InodeID, id dfs.SessionID) (sole bool) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.recordWriterLocked(ino, id)
	return t.soleWriterLocked(ino) == id
}

func (t *Table) recordWriterLocked(ino dfs.InodeID, id dfs.SessionID) {
	t.recentWriters.record(ino, id)
	if c := t.sole[ino]; c != nil && c.session != id {
		t.dropSoleLocked(ino)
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

// WriterMark returns the current position in the ring, for OtherWriterSince.
func (t *Table) WriterMark() uint64 {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.recentWriters.next
}

// OtherWriterSince reports whether a session other than id may have got write locations for an
// inode since a WriterMark.
func (t *Table) OtherWriterSince(ino dfs.InodeID, id dfs.SessionID, since uint64) bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.recentWriters.others(ino, id, since)
}

// dropSoleLocked drops the claim on an inode, if there is one.
func (t *Table) dropSoleLocked(ino dfs.InodeID) {
	if c := t.sole[ino]; c != nil {
		t.sessions[c.session].sole.Remove(ino)
		delete(t.sole, ino)
	}
}

// dropSoleClaimsLocked drops all claims of a session that ends.
func (t *Table) dropSoleClaimsLocked(s *session) {
	for _, ino := range s.sole.Members() {
		delete(t.sole, ino)
	}
}

// ForgetSole drops the claim on an inode whose tail is finalized, unless it is open for writing
// again.
func (t *Table) ForgetSole(ino dfs.InodeID) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if total := t.inodes[ino]; total == nil || total.writers == 0 {
		t.dropSoleLocked(ino)
	}
}
