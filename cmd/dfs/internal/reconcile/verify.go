package reconcile

import (
	"context"
	"sync"
	"time"

	"dfs/client"
)

// Verification spreads the comparison of a whole tree over several rounds, so that changes still
// arrive meanwhile. It remembers the source's inodes, so no rename hides a file from it.
type Verification struct {
	slice time.Duration
	done  inodeSet // the files and whole trees that earlier rounds have compared

	mu               sync.Mutex // guards the rest, which describes the present round
	until            time.Time  // zero before its first file
	begun, postponed inodeSet
}

// inodeSet is a sparse bitmap.
type inodeSet map[client.InodeID]uint64

func (s inodeSet) add(id client.InodeID)      { s[id/64] |= 1 << (id % 64) }
func (s inodeSet) has(id client.InodeID) bool { return s[id/64]&(1<<(id%64)) != 0 }

// NewVerification returns a Verification that begins to compare files for about slice in a round.
func NewVerification(slice time.Duration) *Verification {
	return &Verification{slice: slice, done: inodeSet{}, begun: inodeSet{}, postponed: inodeSet{}}
}

// EndRound must follow each job that has succeeded. It reports whether the whole tree is compared.
func (v *Verification) EndRound() (complete bool) {
	for i, bits := range v.begun {
		v.done[i] |= bits
	}
	for i, bits := range v.postponed {
		v.done[i] &^= bits
	}
	complete = len(v.postponed) == 0
	v.begun, v.postponed, v.until = inodeSet{}, inodeSet{}, time.Time{}
	v.slice += v.slice / 32 // so it ends even if the source gains files quickly
	return complete
}

// admit reports whether the present round compares an entry. v may be nil.
func (v *Verification) admit(source client.Inodes, e *entry) bool {
	if v == nil || v.done.has(source.LiveInode(e.from.Inode)) {
		return false
	}
	v.mu.Lock()
	defer v.mu.Unlock()
	if !v.until.IsZero() && time.Now().After(v.until) {
		for ; e != nil; e = e.dir {
			v.postponed.add(source.LiveInode(e.from.Inode))
		}
		return false
	}
	if v.until.IsZero() && !e.from.Mode.IsDir() {
		v.until = time.Now().Add(v.slice)
	}
	v.begun.add(source.LiveInode(e.from.Inode))
	return true
}

// verifyUnchanged compares a file that no diff names. If the source has lost it, the copy's file is
// not outdated, but the only good one.
func (w *walk) verifyUnchanged(ctx context.Context, e *entry) error {
	err := w.patch(ctx, e, nil)
	if w.reasonFor(ctx, e, err) != sourceUnreadable {
		return err
	}
	w.unverified.Add(1)
	w.Notify("%s was not verified, because it %s.", w.shown(e), sourceUnreadable)
	return w.revert(ctx, e.paired)
}
