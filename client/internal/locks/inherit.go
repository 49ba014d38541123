package locks

import (
	"context"
	"math"

	"dfs/client/internal/masters"
	"dfs/internal/dfs"
	"dfs/internal/statefile"
	dfsv1 "dfs/proto/dfs/v1"
)

// The state file says which files have locks, and when they have lost some. The locks themselves
// are at the masters, which list them for the heir.

// Restore records the locked files in a state file from now on. The caller must call Inherit before
// it uses any handle, unless the file is new.
func (t *Table) Restore(state *statefile.File) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.saved = statefile.NewMap(state.Table(statefile.Locked))
	for _, r := range t.saved.All() {
		t.losses = max(t.losses, r.Get(0))
	}
}

// Begun returns the number that Reopen needs.
func (h Handle) Begun() uint64 { return h.begun }

// Reopen is Open for a handle of an earlier process.
func (t *Table) Reopen(inode dfs.InodeID, abandoned *Abandoned, begun uint64) Handle {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.losses = max(t.losses, begun)
	return Handle{t: t, inode: inode, abandoned: abandoned, begun: begun}
}

// Inherit takes over the locks of earlier processes, or their loss. open has the files with
// handles. Inherit returns the locks that no handle can release or rely on, which the caller passes
// to ReleaseAll. ok is false, and nothing has changed, if the heir has been lost meanwhile.
func (t *Table) Inherit(legacy *masters.Legacy, open map[dfs.InodeID]bool) (unwanted []*dfsv1.HeldLocks, ok bool) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.masters.Session() != legacy.Heir {
		return nil, false
	}
	t.losses++
	for inode, r := range t.saved.All() {
		switch {
		case !open[inode]:
		case r.Get(1) != 0 && !legacy.Intact:
			t.lost[inode] = t.losses
		case r.Get(0) != 0:
			t.lost[inode] = r.Get(0)
		}
	}
	clear(t.held) // of an earlier attempt
	for _, l := range legacy.Locks {
		inode := dfs.InodeID(l.GetInode())
		t.recordLocked(owner{inode: inode, number: l.GetOwner(), posix: l.GetPosix()}, l.GetCount())
		if !open[inode] || !legacy.Intact {
			unwanted = append(unwanted, l)
		}
	}
	for inode := range t.saved.All() {
		t.changedLocked(inode)
	}
	return unwanted, true
}

// ReleaseAll releases the listed locks.
func (t *Table) ReleaseAll(ctx context.Context, list []*dfsv1.HeldLocks) error {
	for _, l := range list {
		all := &dfsv1.LockSpec{Posix: l.GetPosix(), Owner: l.GetOwner(), Last: math.MaxInt64}
		if err := t.Open(dfs.InodeID(l.GetInode()), &Abandoned{}).Release(ctx, all); err != nil {
			return err
		}
	}
	return nil
}

// FenceFile makes the leader fence a file, as for an abandoned write.
func (t *Table) FenceFile(ctx context.Context, inode dfs.InodeID) error {
	h := t.Open(inode, &Abandoned{})
	h.abandoned.Write()
	return h.Release(ctx, noopLock())
}
