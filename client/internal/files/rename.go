package files

import (
	"cmp"
	"context"
	"errors"
	"math"

	"dfs/internal/dfs"
	"dfs/internal/dfserr"
	dfsv1 "dfs/proto/dfs/v1"
)

// A rename must not replace a file by one that has lost this client's writes. The leader cannot
// know that for a file that is still open. So the client verifies the file first, and tells the
// leader as of which power failure it has done so. The leader refuses the rename if there is a
// later one.

// Lookup returns the inode of a name, without following a symbolic link.
type Lookup func(parent *dfsv1.Ref, name []byte) (dfs.InodeID, error)

// Guard returns the guard of a rename. safe is false if the client must first check the files,
// which GuardRenames does.
func (t *Table) Guard() (guard *dfsv1.ReplaceGuard, safe bool) {
	guard = &dfsv1.ReplaceGuard{CheckedAt: t.Masters.PowerFailedAt()} // first, so that the checks cover it
	if !t.Proxy {
		guard.FirstSession = cmp.Or(t.Masters.FirstSession(), math.MaxUint64)
	}
	return guard, !t.atRisk.anyInDoubt() && t.losses.count.Load() == 0
}

// GuardRenames checks the files of some renames, sets their guards, and calls send. It repeats that
// if the leader knows of a newer power failure.
func (t *Table) GuardRenames(ctx context.Context, renames []*dfsv1.RenameRequest, lookup Lookup, send func() error) error {
	for {
		guard, safe := t.Guard()
		for _, r := range renames {
			r.Guard = guard
			if !safe && !r.GetNoReplace() {
				if err := t.checkRename(ctx, r, lookup); err != nil {
					return err
				}
			}
		}
		err := send()
		if len(renames) == 0 || !errors.Is(err, dfserr.ErrUnsyncedLost) {
			return err
		}
		_, _ = t.Stat(ctx, &dfsv1.GetAttrRequest{Ref: renames[0].GetOldParent(), Caller: renames[0].GetHeader().GetCaller()}) // Its reply names the power failure.
		if t.Masters.PowerFailedAt() == guard.GetCheckedAt() {
			return err
		}
	}
}

// checkRename returns ErrUnsyncedLost if a rename would put a file with lost writes in the place of
// another.
func (t *Table) checkRename(ctx context.Context, r *dfsv1.RenameRequest, lookup Lookup) error {
	source, err := lookup(r.GetOldParent(), r.GetOldName())
	if err != nil || !r.GetExchange() && !t.MayHaveLost(source) {
		return unlessGone(err) // The rename reports a missing name.
	}
	target, err := lookup(r.GetNewParent(), r.GetNewName())
	if err != nil || target == source {
		return unlessGone(err)
	}
	if err = t.mayReplace(ctx, source); err == nil && r.GetExchange() {
		err = t.mayReplace(ctx, target)
	}
	return err
}

func (t *Table) mayReplace(ctx context.Context, id dfs.InodeID) error {
	if err := t.verify(ctx, id); err != nil {
		return err
	}
	if list := t.losses.awaiting(id, byAnySync); t.anyRuns(list) || t.losses.refuses(list) {
		return dfserr.Errorf(dfserr.ErrUnsyncedLost, "inode %d is incomplete, and would replace another file", id)
	}
	return nil
}
