package fsm

import (
	"context"
	"math"

	"dfs/internal/dfs"
	"dfs/internal/namespace"
	"dfs/internal/permission"
	"dfs/master/internal/state/schema"
)

// The state machine checks a rename or a link against the sums. Those lack the unrecorded bytes of
// open files, and the files of a tree that are charged to a hard link outside it. The leader uses
// this file to look for both before it proposes the command.

// OpenTailsEntering returns the files with open tails that a rename or a link of source into the
// directory dir would bring under a limit on space. written returns the candidates below a
// directory. A reference that does not resolve gives none, because the command will fail.
func (v *View) OpenTailsEntering(c permission.Caller, source, dir namespace.Ref, written func() []dfs.InodeID) (files []dfs.InodeID) {
	to, _, err := v.Resolve(c, dir)
	if err != nil || len(v.quotasEntered(0, to)) == 0 {
		return nil
	}
	id, n, err := v.Resolve(c, source)
	switch {
	case err != nil:
	case n.IsDir() && len(v.quotasEntered(n.Parent, to)) > 0:
		open, _ := v.OpenTailsBelow(id, written())
		for file := range open {
			files = append(files, file)
		}
	case n.TailOpen && (n.Nlink == 0 || len(v.quotasEntered(n.Home, to)) > 0):
		files = append(files, id)
	}
	return files
}

// CheckLinkedEntering returns ErrSpaceQuota if moving the tree source into dir would bring too much
// under a limit on space, counting the files that are charged elsewhere. They would otherwise
// arrive unchecked when their other names are removed.
func (v *View) CheckLinkedEntering(ctx context.Context, c permission.Caller, source, dir namespace.Ref) error {
	to, _, err := v.Resolve(c, dir)
	if err != nil || len(v.quotasEntered(0, to)) == 0 || !v.count().GetComplete() {
		return nil
	}
	top, n, err := v.Resolve(c, source)
	if err != nil || !n.IsDir() {
		return nil
	}
	for _, limited := range v.quotasEntered(n.Parent, to) {
		s, own := v.sums(limited), v.sums(top).Space
		room := s.SpaceLeft() - own
		linked, err := v.spaceChargedOutside(ctx, top, limited, room)
		if err != nil {
			return err
		}
		if linked > max(0, room) {
			return v.spaceExceeded(c.Within, limited, &s, own+linked)
		}
	}
	return v.err
}

// spaceChargedOutside adds up the files below top whose homes are neither there nor below limited,
// until the sum exceeds enough. It enters only the directories that have more names than inodes.
func (v *View) spaceChargedOutside(ctx context.Context, top, limited dfs.InodeID, enough int64) (space int64, err error) {
	seen := map[dfs.InodeID]bool{}
	for dirs := []dfs.InodeID{top}; len(dirs) > 0 && space <= enough; {
		dir := dirs[len(dirs)-1]
		dirs = dirs[:len(dirs)-1]
		if s := v.sums(dir); s.Names == s.Files+s.Directories {
			continue
		}
		if err := ctx.Err(); err != nil {
			return 0, err
		}
		if err := v.scan(schema.AppendDentryKey(nil, dir, nil), nil, func(_ []byte, entry any) bool {
			d := entry.(namespace.Dentry)
			if d.Type == namespace.TypeDir {
				dirs = append(dirs, d.Inode)
			} else if n, _ := v.inode(d.Inode); n != nil && n.Nlink > 1 && !seen[d.Inode] && !v.isWithin(n.Home, top) && !v.isWithin(n.Home, limited) {
				seen[d.Inode] = true
				space += min(schema.ChargeOf(n).Length, math.MaxInt64/(4*dfs.MaxReplication)) * schema.Copies(n)
			}
			return space <= enough
		}); err != nil {
			return 0, err
		}
	}
	return space, v.err
}
