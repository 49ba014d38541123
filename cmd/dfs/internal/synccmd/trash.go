package synccmd

import (
	"context"
	"io/fs"

	"dfs/client"
	"dfs/cmd/dfs/internal/cli"
	"dfs/cmd/dfs/internal/deletecheck"
	"dfs/cmd/dfs/internal/shell"
	"dfs/cmd/dfs/internal/transfer"
)

// trashWhole moves a directory into the trash in one step, so that it and those below it keep their
// owners and modes. If it returns false, the caller deletes entry by entry, which spares what must
// stay and reports each failure.
func (s *syncJob) trashWhole(ctx context.Context, parent *syncedDir, e transfer.DestEntry) bool {
	o, ok := transfer.InCluster(e)
	if !ok || s.trash == nil || s.plan || !s.deletes {
		return false
	}
	all, ok := s.appendDeletions(ctx, nil, parent, e)
	if !ok {
		return false
	}
	n := int64(len(all))
	if deletecheck.CheckCount(s.to.Shown, s.deletions.Add(n), s.maxDelete) != nil || !s.moveDirToTrash(ctx, parent, e, o) {
		s.deletions.Add(-n)
		return false
	}
	for _, a := range all {
		s.report(a)
	}
	return true
}

// appendDeletions adds the deletions of the tree at e. It returns false if a part of it must stay
// or cannot be listed.
func (s *syncJob) appendDeletions(ctx context.Context, all []action, parent *syncedDir, e transfer.DestEntry) (_ []action, ok bool) {
	if isDir(e) {
		if setting, err := s.settingOf(ctx, parent, e); !s.forced && (setting != "" || err != nil) {
			return nil, false
		}
		dir, entries, err := s.open(ctx, parent, e)
		if err != nil {
			return nil, false
		}
		defer dir.Close()
		for _, entry := range entries {
			if s.spares(ctx, dir, entry) || !s.mayRemove(e, entry) || s.InUse(ctx, entry) {
				return nil, false
			}
			if all, ok = s.appendDeletions(ctx, all, dir, entry); !ok {
				return nil, false
			}
		}
	}
	return append(all, deletionOf(e)), true
}

// mayRemove reports whether the user could remove e from dir. The master does not check that when a
// directory above moves, and the leader empties the trash as root.
func (s *syncJob) mayRemove(dir, e transfer.DestEntry) bool {
	const writeAndSearch = 3
	parent, _ := transfer.InCluster(dir)
	entry, _ := transfer.InCluster(e)
	switch uid := s.sh.FS.IDs.UID; {
	case entry.Info.Flags&(client.Immutable|client.AppendOnly) != 0:
		return false
	case uid == 0 || uid == parent.Info.UID:
		return true
	default:
		return s.sh.FS.May(parent.Info, writeAndSearch) && (parent.Info.Mode&fs.ModeSticky == 0 || uid == entry.Info.UID)
	}
}

// moveDirToTrash reports whether it has moved e, whose operand is o. A directory must be writable
// while it gets another parent.
func (s *syncJob) moveDirToTrash(ctx context.Context, parent *syncedDir, e transfer.DestEntry, o shell.Operand) bool {
	parent.prepareChange(ctx)
	unlocked := makeWritable(ctx, e)
	to, err := s.trash.Put(s.sh.PinnedContext(ctx, o), o.Path)
	moved := err == nil && to != ""
	if unlocked && moved {
		s.fail(ctx, cli.WithPath(to, s.sh.FS.Chmod(ctx, to, e.Info().Mode)))
	} else if unlocked {
		s.fail(ctx, cli.WithPath(e.Shown(), e.Chmod(ctx, e.Info().Mode)))
	}
	return moved
}
