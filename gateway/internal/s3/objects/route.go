package objects

import (
	"context"
	"errors"
	"io/fs"
	"strings"

	"dfs/client"
	"dfs/gateway/internal/s3/s3err"
	"dfs/internal/dfs"
)

// route is a chain of directories that leads down from a bucket without a symbolic link. A call
// that must not leave the bucket names its directory by inode, so it stays inside even if another
// client replaces a directory by a link meanwhile.
type route struct {
	b      Bucket
	keys   []string           // of the directories, beginning with the bucket
	dirs   []*client.FileInfo // for as many of keys as exist
	linked bool               // the bucket itself is a link
}

func errThroughLink(link string) error {
	return s3err.New(s3err.AccessDenied, "The key %q is a symbolic link, which this operation does not follow. "+
		"Deleting that key removes only the link.", strings.TrimSuffix(link, "/"))
}

// routeTo returns the route to a directory. If a directory is missing, it returns the route so far
// and an error for which isAbsent holds.
func (b Bucket) routeTo(ctx context.Context, dirKey string) (route, error) {
	r := route{b: b, keys: ancestorKeys(dirKey), linked: b.link != ""}
	top, err := b.lstat(ctx, b.dir)
	if err == nil && top.Type() == fs.ModeSymlink {
		r.linked = true
		top, err = b.stat(ctx, b.dir)
	}
	if isAbsent(err) || err == nil && !top.IsDir() {
		return r, errNoSuchBucket()
	}
	for dir := top; err == nil; {
		if r.dirs = append(r.dirs, dir); b.Anonymous && !othersMay(&dir.Attr, search) {
			return r, client.ErrPermission
		}
		if len(r.dirs) == len(r.keys) {
			break
		}
		key := r.keys[len(r.dirs)]
		switch dir, err = b.lstat(r.pin(ctx), b.path(key)); {
		case errors.Is(err, client.ErrStaleInode):
			err = client.ErrNotExist
		case err != nil:
		case dir.Type() == fs.ModeSymlink:
			err = errThroughLink(key)
		case !dir.IsDir():
			err = client.ErrNotDir
		case b.Anonymous && dir.Name() == dfs.SnapshotDir: // Snapshots keep what was deleted or made private.
			err = client.ErrPermission
		}
	}
	return r, err
}

// pin returns a context in which the route's last directory and its entries are found by inode,
// and in which no call follows an entry that is a link.
func (r route) pin(ctx context.Context) context.Context {
	last := len(r.dirs) - 1
	return client.Below(ctx, r.b.path(r.keys[last]), r.dirs[last].Dir())
}

// confine returns the context for reading a directory or its entries. For a user with a key, that
// is ctx itself.
func (b Bucket) confine(ctx context.Context, dirKey string) (context.Context, error) {
	if !b.Anonymous {
		return ctx, nil
	}
	r, err := b.routeTo(ctx, dirKey)
	if err != nil {
		return nil, err
	}
	return r.pin(ctx), nil
}
