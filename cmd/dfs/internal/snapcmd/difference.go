package snapcmd

import (
	"context"
	"errors"
	"io/fs"
	"path"
	"strings"
	"time"

	"dfs/client"
	"dfs/cmd/dfs/internal/shell"
)

// This file compares two versions of a path, by listing their directories side by side. In a large
// tree, it lists only those to which the master's diff leads. The diff alone would not do: it needs
// a live directory, which is far above a removed tree and may have far more changes, and the master
// refuses it if any of those is in a directory that the user may not list.

const (
	// cheapListings is how many directories a comparer lists before it starts to ask for diffs.
	cheapListings = 200
	// A comparer that gets no diffs gives up once it has exceeded both of these limits.
	maxFullWalks = 8
	maxListings  = 2000
)

var errTooLarge = errors.New("the tree is too large")

// difference is what has happened between two versions. It counts everything but directories as
// files. A file that was renamed within the tree is neither added nor removed.
type difference struct {
	added, removed, modified int64
	other                    bool // names, directories, owners or permissions differ

	// These are the Raft indexes of the last change to a directory that has lost a name, and to a
	// file that is new, renamed or modified.
	lastRemoval, lastWrite client.Index
	removedAt              time.Time // the time of lastRemoval

	lostIn, modifiedIn map[string]bool // the directories that have lost a name, and those with a modified file
}

func (d difference) written() int64 { return d.added + d.modified }

func (d difference) isEmpty() bool { return d.removed == 0 && d.written() == 0 && !d.other }

// endsInRemoval reports whether the later version may be from the middle of a removal: files are
// gone, and that was either most of what happened, or the last thing.
func (d difference) endsInRemoval() bool {
	return d.removed > d.written() || d.removed > 0 && d.lastRemoval > d.lastWrite
}

// comparer compares the versions of one path, and limits the total cost.
type comparer struct {
	sh        *shell.Shell
	listings  int
	fullWalks int // comparisons without a diff
}

// compare returns what has changed from older to newer. It passes over the directories that the
// user may not list. The error is errTooLarge if the comparer has given up.
func (c *comparer) compare(ctx context.Context, older, newer client.FileVersion) (difference, error) {
	if !older.Info.IsDir() && !newer.Info.IsDir() {
		d := difference{other: !older.Info.Attr.SameAccess(&newer.Info.Attr)}
		if !c.sameContents(ctx, older, newer) {
			d.modified = 1
		}
		return d, nil
	}
	w := &treeWalk{comparer: c, older: older, newer: newer, balance: map[client.InodeID]int{}}
	w.lostIn, w.modifiedIn = map[string]bool{}, map[string]bool{}
	if c.fullWalks >= maxFullWalks && c.listings >= maxListings && w.changedDirs(ctx) == nil {
		return difference{}, errTooLarge
	}
	if err := w.entry(ctx, ".", older.Info, newer.Info); err != nil {
		return difference{}, err
	}
	if w.changed == nil {
		c.fullWalks++
	}
	for _, names := range w.balance {
		w.added += int64(max(0, names))
		w.removed += int64(max(0, -names))
	}
	return w.difference, nil
}

// sameContents reports whether two versions of a file are known to be equal. A program can set the
// modification time back, so unlike in a tree, the checksums decide if the inode has changed.
func (c *comparer) sameContents(ctx context.Context, a, b client.FileVersion) bool {
	if !looksSame(a.Info, b.Info) {
		return false
	}
	untouched := c.inode(a.Info) == c.inode(b.Info) && a.Info.Attr.Version == b.Info.Attr.Version
	if untouched || !a.Info.Mode().IsRegular() || a.Info.Size() == 0 {
		return true
	}
	sumA, errA := c.sh.FS.Client.Checksum(ctx, a.Path)
	sumB, errB := c.sh.FS.Client.Checksum(ctx, b.Path)
	return errA == nil && errB == nil && sumA == sumB
}

// looksSame reports whether the attributes of two files suggest equal contents.
func looksSame(a, b *client.FileInfo) bool {
	return a.Type() == b.Type() && a.Size() == b.Size() && a.Attr.Target == b.Attr.Target &&
		(a.ModTime().Equal(b.ModTime()) || a.Size() == 0 || !a.Mode().IsRegular())
}

func (c *comparer) inode(info *client.FileInfo) client.InodeID {
	return c.sh.FS.Inodes().LiveInode(info.Attr.Inode)
}

// treeWalk is one comparison of trees. Its paths are relative to their tops.
type treeWalk struct {
	*comparer
	difference
	older, newer client.FileVersion
	balance      map[client.InodeID]int // the names that each file has gained, less those that it has lost

	askedForDiff bool
	changed      map[string]bool // see changedDirs
}

// entry compares what a name leads to in the two trees. One of before and after may be nil.
func (w *treeWalk) entry(ctx context.Context, name string, before, after *client.FileInfo) error {
	switch {
	case before == nil || after == nil:
		w.other = true
	case before.IsDir() != after.IsDir():
		return errors.Join(w.entry(ctx, name, before, nil), w.entry(ctx, name, nil, after))
	case !before.Attr.SameAccess(&after.Attr):
		w.other = true
	}
	switch {
	case before != nil && before.IsDir(), after != nil && after.IsDir():
		return w.directory(ctx, name, before, after)
	case after == nil:
		w.balance[w.inode(before)]--
		w.lostIn[path.Dir(name)] = true
	case before == nil:
		w.balance[w.inode(after)]++
		w.lastWrite = max(w.lastWrite, after.Attr.Version)
	case !looksSame(before, after):
		w.modified++
		w.modifiedIn[path.Dir(name)] = true
		w.lastWrite = max(w.lastWrite, after.Attr.Version)
	}
	return nil
}

// directory compares the entries of a directory. One of before and after may be nil.
func (w *treeWalk) directory(ctx context.Context, dir string, before, after *client.FileInfo) error {
	if before != nil && after != nil && w.inode(before) == w.inode(after) && w.listings >= cheapListings {
		if changed := w.changedDirs(ctx); changed != nil && !changed[dir] {
			return nil
		}
	}
	oldEntries, oldErr := w.list(ctx, path.Join(w.older.Path, dir), before)
	newEntries, newErr := w.list(ctx, path.Join(w.newer.Path, dir), after)
	if err := errors.Join(oldErr, newErr); errors.Is(err, fs.ErrPermission) {
		return nil
	} else if err != nil {
		return err
	}
	for name, entry := range oldEntries {
		if newEntries[name] == nil && after != nil && after.Attr.Version > w.lastRemoval {
			w.lastRemoval, w.removedAt = after.Attr.Version, after.Attr.Ctime
		}
		if err := w.entry(ctx, path.Join(dir, name), entry, newEntries[name]); err != nil {
			return err
		}
		delete(newEntries, name)
	}
	for name, entry := range newEntries {
		if err := w.entry(ctx, path.Join(dir, name), nil, entry); err != nil {
			return err
		}
	}
	return nil
}

// list returns the entries of a directory by name, or none if info is nil.
func (w *treeWalk) list(ctx context.Context, dir string, info *client.FileInfo) (map[string]*client.FileInfo, error) {
	if info == nil {
		return nil, nil
	}
	w.listings++
	entries := map[string]*client.FileInfo{}
	err := w.sh.FS.ReadDirFunc(ctx, dir, "", func(entry *client.FileInfo) error {
		if entry.Attr.Nlink == 0 { // without search permission, a listing has only names
			return client.ErrPermission
		}
		entries[entry.Name()] = entry
		return nil
	})
	return entries, err
}

// changedDirs returns a set that has every directory at or below which something differs, or nil if
// the master gives no diff. It asks only once.
func (w *treeWalk) changedDirs(ctx context.Context) map[string]bool {
	if w.askedForDiff {
		return w.changed
	}
	w.askedForDiff = true
	from, fromOK := w.locate(ctx, w.older)
	to, toOK := w.locate(ctx, w.newer)
	if !fromOK || !toOK || from.Dir != to.Dir {
		return nil
	}
	diff, err := w.sh.FS.DiffSnapshots(ctx, to.Dir, from.Name, to.Name)
	if err != nil {
		return nil
	}
	top := path.Join("/", to.Rest)
	w.changed = map[string]bool{}
	for _, change := range diff.Changes {
		for _, name := range []string{change.OldPath, change.NewPath} {
			rest, inside := strings.CutPrefix("/"+name+"/", strings.TrimSuffix(top, "/")+"/")
			for dir := path.Clean("./" + rest); inside && !w.changed[dir]; dir = path.Dir(dir) {
				w.changed[dir] = true
			}
		}
	}
	return w.changed
}

// locate splits the path of a version. ok is false if a diff may have another path for it, because
// a symbolic link in the snapshot leads there.
func (w *treeWalk) locate(ctx context.Context, v client.FileVersion) (in client.SnapshotPath, ok bool) {
	in, ok, err := w.sh.FS.LocateSnapshot(ctx, v.Path)
	if !ok || err != nil {
		return in, false
	}
	for dir := path.Dir(in.Rest); dir != "."; dir = path.Dir(dir) {
		if info, err := w.sh.FS.Client.Lstat(ctx, path.Join(pathOf(in.Dir, in.Name), dir)); err != nil || !info.IsDir() {
			return in, false
		}
	}
	return in, true
}
