package client

import (
	"context"
	"errors"
	"io/fs"
	"path"
	"slices"
	"strings"

	"dfs/internal/copymode"
	"dfs/internal/dfs"
	"dfs/internal/dfserr"
)

// This file keeps a restore from showing an entry to users whom the directories above it kept out.
// If its new directories do not protect it as well, it is restored only for its owner.

// allButOwner is the permissions that such an entry loses.
const allButOwner fs.FileMode = 0o077

func (a *Attr) access() copymode.Access { return copymode.Access{Mode: a.Mode, GID: a.GID, ACL: a.ACL} }

// without returns the attributes without some permissions.
func (a *Attr) without(denied fs.FileMode) *Attr {
	if a.Mode&denied == 0 || a.Mode&fs.ModeSymlink != 0 {
		return a
	}
	less := *a
	less.Mode &^= denied
	less.ACL = a.access().ACLWith(less.Mode)
	return &less
}

// uncovers reports whether somebody can enter live whom the directory old kept out. That is no
// concern if they are the same directory, because its owner has then opened it on purpose.
func (r *restore) uncovers(old, live *Attr) bool {
	if !r.replaces(old, live) {
		return false
	}
	open, caller := live.access(), r.c.CountsAs(Caller{UID: r.c.caller.GetUid()})
	if !slices.Contains([]uint32{0, caller.UID, old.UID}, live.UID) {
		open.Mode |= 0o010 // Its owner is a third user, who counts as a member of its group.
	}
	return old.access().Uncovers(open)
}

// deniedBelow returns the permissions that the restored entries of a directory must not have.
func (r *restore) deniedBelow(from, live *Attr, path string) fs.FileMode {
	if !r.uncovers(from, live) {
		return 0
	}
	r.notRestored(path, "more users can enter the directory than in the snapshot, so its entries are restored only for their owners")
	return allButOwner
}

// deniedAt returns the permissions that from, which is at src, must not have at dst. Each directory
// above src needs a match above dst, unless from itself keeps the same users out.
func (r *restore) deniedAt(ctx context.Context, from *Attr, src, dst string) (fs.FileMode, error) {
	if from.Mode&fs.ModeSymlink != 0 {
		return 0, nil
	}
	if recorded, err := r.c.recorded(ctx, from); err == nil { // Otherwise its restore fails too.
		from = recorded
	}
	old, err := r.c.routeTo(ctx, src)
	if err != nil {
		return 0, err
	}
	live, err := r.c.routeTo(ctx, dst)
	if err != nil {
		return 0, err
	}
	// asDir lets all users enter who have any permission on from.
	asDir := from.access()
	asDir.Mode = fs.ModeDir | (from.Mode|from.Mode>>1|from.Mode>>2)&0o111
	for _, dir := range old.above {
		if r.inPlace && !r.replaces(from, dir) { // A snapshot is below the directory that it restores.
			continue
		}
		matches := func(other *Attr) bool { return !r.uncovers(dir, other) }
		if !r.c.masters.Snapshots.IsList(dir.Inode) && dir.access().Uncovers(asDir) && !slices.ContainsFunc(live.above, matches) {
			return allButOwner, nil
		}
	}
	return 0, nil
}

// reportDenied says that a restore has applied the result of deniedAt.
func (r *restore) reportDenied(at place) {
	if at.denied != 0 {
		r.notRestored(at.path, "its old directories kept out users whom the present ones let in, so it is restored only for its owner")
	}
}

// checkReopened reports an entry that more users can read now that the restore has replaced it.
func (r *restore) checkReopened(before, after *Attr, path string) {
	if after.Mode&fs.ModeSymlink != 0 || !before.access().Exposes(after.access()) {
		return
	}
	r.count(func(t *RestoreTotals) {
		if t.Reopened++; r.o.Reopened != nil {
			r.o.Reopened(path)
		}
	})
}

// route is the way from the root to an entry, without symbolic links.
type route struct {
	path  string
	above []*Attr // the directories, from the root to the entry's parent
}

// routeTo resolves a path as Lstat does. Its last name may be missing.
func (c *Client) routeTo(ctx context.Context, name string) (route, error) {
	root, err := c.Peek(ctx, "/", true)
	if err != nil {
		return route{}, err
	}
	at, found := "/", []*Attr{&root.Attr} // found ends with the entry at
	for links := 0; name != ""; {
		first, rest, goesOn := strings.Cut(name, "/")
		next := path.Join(at, first)
		if name = rest; len(next) <= len(at) { // "", "." or ".."
			if next != at {
				at, found = next, found[:len(found)-1]
			}
			continue
		}
		info, err := c.Peek(ctx, next, true)
		switch {
		case errors.Is(err, ErrNotExist) && !goesOn:
			return route{next, found}, nil
		case err != nil:
			return route{}, err
		case info.Mode()&fs.ModeSymlink == 0 || !goesOn:
			at, found = next, append(found, &info.Attr)
		case links == dfs.SymlinkDepth:
			return route{}, dfserr.ErrLoop
		default:
			if links, name = links+1, info.Attr.Target+"/"+rest; path.IsAbs(name) {
				at, found = "/", found[:1]
			}
		}
	}
	return route{at, found[:len(found)-1]}, nil
}
