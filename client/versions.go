package client

import (
	"cmp"
	"context"
	"errors"
	"iter"
	"maps"
	"path"
	"slices"
	"strings"
	"time"
)

// SnapshotPath is a path of the form Dir/.snapshot/Name/Rest. Rest may be empty.
type SnapshotPath struct{ Dir, Name, Rest string }

// Live returns the same path in the live tree.
func (p SnapshotPath) Live() string { return path.Join(p.Dir, p.Rest) }

// LocateSnapshot splits a path at the snapshot that it names. It asks the cluster, and passes over
// real entries that are called .snapshot. ok is false if the path names no snapshot.
func (c *Client) LocateSnapshot(ctx context.Context, p string) (_ SnapshotPath, ok bool, err error) {
	names := strings.Split(path.Clean(p), "/")
	for i := 1; i < len(names)-1; i++ {
		if names[i] != SnapshotDirName {
			continue
		}
		list := strings.Join(names[:i+1], "/")
		switch info, err := c.Lstat(ctx, list); {
		case err != nil:
			return SnapshotPath{}, false, err
		case c.masters.Snapshots.IsList(info.Attr.Inode):
			return SnapshotPath{path.Dir(list), names[i+1], path.Join(names[i+2:]...)}, true, nil
		}
	}
	return SnapshotPath{}, false, nil
}

// FileVersion is what a path led to in one snapshot.
type FileVersion struct {
	Snapshot Snapshot
	Path     string    // where to read it: dir/.snapshot/name/rest
	Info     *FileInfo // with the permissions that it had, also in history
	// Denied is the number of newer snapshots that Versions has skipped, because the caller may not
	// reach the path in them, or because they are history and the file is another user's.
	Denied int
}

// Versions yields what a path led to in each snapshot that has it, newest first. The path and its
// directories need not exist any more. A final symbolic link is not followed. If at is not zero,
// Versions skips the snapshots that were taken after it. It includes history. It skips the
// snapshots that FileVersion.Denied counts, and fails for that only if it finds no version. It
// cannot search those that Admin.ShadowingEntries reports. An error ends the sequence.
func (c *Client) Versions(ctx context.Context, name string, at time.Time) iter.Seq2[FileVersion, error] {
	return func(yield func(FileVersion, error) bool) {
		candidates, _, err := c.candidates(ctx, name)
		if err != nil {
			yield(FileVersion{}, pathErr("versions", name, stripPath(err)))
			return
		}
		found := Index(0)
		var denied error
		skipped := map[Index]bool{}
		for _, v := range candidates {
			if v.Snapshot.ID == found || !at.IsZero() && v.Snapshot.Time.After(at) {
				continue
			}
			if v.Info, err = c.statVersion(ctx, v.Path); isMissing(err) {
				continue
			}
			if errors.Is(err, ErrPermission) && !errors.Is(err, ErrNoAccess) {
				denied, skipped[v.Snapshot.ID] = cmp.Or(denied, err), true
				continue
			}
			if err != nil {
				yield(FileVersion{}, err)
				return
			}
			delete(skipped, v.Snapshot.ID) // Another directory has led into it.
			if found, v.Denied = v.Snapshot.ID, len(skipped); !yield(v, nil) {
				return
			}
		}
		if found == 0 && denied != nil {
			yield(FileVersion{}, denied)
		}
	}
}

// statVersion is Lstat with the recorded permissions.
func (c *Client) statVersion(ctx context.Context, name string) (*FileInfo, error) {
	info, err := c.Lstat(ctx, name)
	if err != nil {
		return nil, err
	}
	if !InSnapshot(info.Attr.Inode) { // An absolute symbolic link has led back to the live tree.
		return nil, pathErr("versions", name, ErrNotExist)
	}
	a, err := c.recorded(ctx, &info.Attr)
	if err != nil {
		return nil, explainedErr("versions", name, err)
	}
	return &FileInfo{name: info.name, Attr: *a}, nil
}

// ShadowingEntries returns the paths of the real entries called .snapshot that keep Client.Versions
// and Client.Undelete from searching a snapshot for a path. Renaming such an entry uncovers the
// snapshots. Any user may ask.
func (a Admin) ShadowingEntries(ctx context.Context, name string) ([]string, error) {
	_, hiding, err := a.c.candidates(ctx, name)
	return hiding, pathErr("versions", name, stripPath(err))
}

// candidates returns the places in which snapshots may have a path, newest first, and without Info.
// It asks every directory above the path, because the nearer ones may be newer than a snapshot. One
// snapshot can therefore appear several times, the nearest directory first. hiding is the result of
// Admin.ShadowingEntries.
func (c *Client) candidates(ctx context.Context, name string) (all []FileVersion, hiding []string, err error) {
	if err := checkPath(name); err != nil {
		return nil, nil, err
	}
	hiddenBy := map[Index]string{}
	name = path.Clean(name)
	for dir := name; ; dir = path.Dir(dir) {
		snapshots, about, err := c.AllSnapshots(ctx, dir)
		switch {
		case errors.Is(err, ErrOutside) && dir != name: // the client is confined to a directory below
		case errors.Is(err, ErrPermission) && dir == name, isMissing(err), errors.Is(err, ErrLoop):
		case err != nil:
			return nil, nil, err
		case dir == name && c.isSymlink(ctx, name): // these are the snapshots of its target
		case about.Shadowed:
			for _, s := range snapshots {
				hiddenBy[s.ID] = path.Join(dir, SnapshotDirName)
			}
		default:
			for _, s := range snapshots {
				all = append(all, FileVersion{Snapshot: s, Path: path.Join(dir, SnapshotDirName, s.Name, name[len(dir):])})
			}
		}
		if dir == "/" {
			break
		}
	}
	slices.SortStableFunc(all, func(a, b FileVersion) int { return cmp.Compare(b.Snapshot.ID, a.Snapshot.ID) })
	for _, v := range all { // another directory leads into this snapshot
		delete(hiddenBy, v.Snapshot.ID)
	}
	return all, slices.Compact(slices.Sorted(maps.Values(hiddenBy))), nil
}

func (c *Client) isSymlink(ctx context.Context, name string) bool {
	info, err := c.Lstat(ctx, name)
	return err == nil && info.Attr.Target != ""
}

// isMissing reports whether err means that a path leads nowhere.
func isMissing(err error) bool {
	return errors.Is(err, ErrNotExist) || errors.Is(err, ErrNotDir) || errors.Is(err, ErrStaleInode)
}
