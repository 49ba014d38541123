// Package deletecheck decides whether a command may delete or replace files. sync, snapshot
// restore, snapshot rollback, undelete and rm ask it before they change anything.
//
// Its one rule is that a command that is not sure deletes nothing. An operand with two meanings, a
// mount of an unknown cluster, an overlap that cannot be ruled out and a source that may have gone
// back in time are all reasons to refuse. The package itself changes nothing, and starts no
// goroutines.
//
// The package is implementation of the dfs command, and has no stable API.
package deletecheck

import (
	"context"
	"path"
	"slices"
	"sync"

	"dfs/client"
	"dfs/cmd/dfs/internal/cli"
	"dfs/cmd/dfs/internal/shell"
	"dfs/internal/dfserr"
	"dfs/internal/onclient/trashcan"
	"dfs/internal/trash"
)

// Guard answers for one command. It is safe for concurrent use.
type Guard struct {
	sh     *shell.Shell
	system fileSystem // the cluster of sh
	roots  sync.Map   // the real paths of operands

	mu      sync.Mutex
	devices map[uint64]fileSystem // guarded by mu
}

// New returns the Guard of a command that has a session.
func New(sh *shell.Shell) *Guard {
	return &Guard{sh: sh, system: ownCluster(), devices: map[uint64]fileSystem{}}
}

// For returns the Guard for paths in the cluster of a second shell, which is not for local paths.
// The IDs of both can be compared, even if the two addresses lead to one cluster.
func (g *Guard) For(second *shell.Shell) *Guard {
	other := New(second)
	if id := second.FS.ClusterID(); id != g.sh.FS.ClusterID() {
		other.system.cluster = id
	}
	return other
}

// Intent says what a copy may do to its destination.
type Intent struct {
	Deletes bool // it deletes what the source lacks
	Forced  bool // the user has confirmed a source that looks like a mistake
}

// CheckCopy refuses a copy if one side contains the other. It refuses one that deletes also if it
// cannot rule that out.
func CheckCopy(src, dst Place, intent Intent) error {
	text := ""
	switch {
	case dst.ID == src.ID:
		text = "are identical"
	case dst.Lineage[src.ID]:
		text = "the source contains the destination"
	case src.Lineage[dst.ID]:
		text = "the destination contains the source"
	case !intent.Deletes:
		return nil
	case src.isSnapshotList && !intent.Forced:
		return cli.Failuref(src.Shown, "is the list of snapshots; add the name of one, or use -f to make the destination a copy of them all")
	case src.mount != "" && src.mount == dst.mount:
		return nil
	case src.system.isCluster && dst.system.isCluster && (src.system.unidentified() || dst.system.unidentified()):
		text = "may overlap, because a mount does not say which cluster it shows; mount it again"
	case src.system == dst.system && (src.partial || dst.partial):
		text = "may overlap, because the directories above one of them are unknown; use paths in the cluster, or on one mount"
	default:
		return nil
	}
	return &cli.OperandError{Path: src.Shown, To: dst.Shown, Text: text, Err: dfserr.ErrInvalid}
}

// CheckContents refuses to mirror a directory that is probably a missing mount or a new disk. names
// are its entries that are not excluded.
func CheckContents(shown string, names []string) error {
	if slices.ContainsFunc(names, func(name string) bool { return name != "lost+found" }) {
		return nil
	}
	return cli.Failuref(shown, "has nothing to copy, and may be a missing mount; use -f to delete everything in the destination")
}

// CheckCount refuses more deletions than the limit of --max-delete.
func CheckCount(shown string, deletions, limit int64) error {
	if deletions <= limit {
		return nil
	}
	noun := "entries"
	if deletions == 1 {
		noun = "entry"
	}
	return cli.Failuref(shown, "the command would delete %d %s, and --max-delete allows %d", deletions, noun, limit)
}

// History relates the source of a copy to the snapshot that the destination was last given.
type History struct {
	Source, Last client.Snapshot // only ID and Time matter
	LastExists   bool
	Unattended   bool // the command does not say from which snapshot it expects to start
}

// CheckHistory refuses a copy whose source has gone back in time, because the destination may have
// the last copies of the newer files. The first snapshot after a restore of the metadata has the
// latest time, but older contents.
func (g *Guard) CheckHistory(shown string, h History) error {
	switch {
	case !h.LastExists && g.sh.FS.Admin().MetadataRestoredSince(h.Last):
		return cli.Failuref(shown, "is a copy of a snapshot that has vanished, and the source has been restored from a backup since; "+
			"copy the newer files back first, and then use -f once")
	case h.Unattended && h.Source.ID < h.Last.ID:
		return cli.Failuref(shown, "is a copy of a later snapshot than the source; use -f to roll the copy back")
	}
	return nil
}

// IsTrash reports whether the directory with these names below root is, or may be, a user's trash.
func (g *Guard) IsTrash(ctx context.Context, root Place, names []string) bool {
	if !root.system.isCluster || len(names) == 0 || names[len(names)-1] != trash.Dir {
		return false
	}
	p, known := g.pathInCluster(ctx, root, names)
	return !known || p == trash.Root(path.Base(path.Dir(p)))
}

// MayHoldTrash reports whether the entry with these names below root may be a part of a user's
// trash, or a directory above one.
func (g *Guard) MayHoldTrash(ctx context.Context, root Place, names []string) bool {
	if !root.system.isCluster {
		return false
	}
	p, known := g.pathInCluster(ctx, root, names)
	if !known {
		return slices.Contains(names, trash.Dir)
	}
	return p == trash.Homes || trash.Contains(path.Join(p, trash.Dir))
}

// PathInOwnCluster returns the path in the command's cluster of these names below root, or "".
func (g *Guard) PathInOwnCluster(ctx context.Context, root Place, names []string) string {
	if p, known := g.pathInCluster(ctx, root, names); known && root.system == ownCluster() {
		return p
	}
	return ""
}

func (g *Guard) pathInCluster(ctx context.Context, root Place, names []string) (p string, known bool) {
	top, err := root.clusterPath, error(nil)
	if root.mount == "" {
		top, err = g.realRoot(ctx, top)
	}
	return path.Join(top, path.Join(names...)), err == nil && top != ""
}

// realRoot is RealPath for an operand, which it resolves only once.
func (g *Guard) realRoot(ctx context.Context, p string) (string, error) {
	if real, ok := g.roots.Load(p); ok {
		return real.(string), nil
	}
	real, err := g.RealPath(ctx, p)
	if err == nil {
		g.roots.Store(p, real)
	}
	return real, err
}

// CheckRestore refuses to replace files from src, a path in a snapshot, unless live leads to where
// src was. A symbolic link can make the two differ.
func (g *Guard) CheckRestore(ctx context.Context, src, live string) error {
	from, err := trashcan.RealParents(ctx, g.sh.FS.Client, src)
	if err != nil {
		return cli.WithPath(src, err)
	}
	to, err := trashcan.RealParents(ctx, g.sh.FS.Client, live)
	if err != nil {
		return cli.WithPath(live, err)
	}
	in, ok, err := g.sh.FS.LocateSnapshot(ctx, from)
	if err != nil || !ok || in.Live() == to {
		return cli.WithPath(src, err) // the restore refuses a path that is in no snapshot
	}
	return cli.Failuref(live, "leads to %s, but the snapshot has it at %s; give 'dfs snapshot restore' a destination",
		cli.Printable(to), cli.Printable(in.Live()))
}

// CheckRemoval refuses an operand that rm must not remove.
func CheckRemoval(o shell.Operand) error {
	switch last := path.Base(o.Shown); {
	case o.Path == "/":
		return cli.Failuref(o.Shown, "Operation not permitted: cannot remove the root directory")
	case last == "." || last == "..":
		return cli.Failuref(o.Shown, "Invalid argument: refusing to remove '%s'; specify the directory by its name", last)
	case client.InSnapshot(o.Info.Inode):
		return cli.Failuref(o.Shown, "A snapshot is read-only; 'dfs snapshot rm' deletes a whole one")
	}
	return nil
}
