package webhdfs

import (
	"context"
	"errors"
	"io/fs"
	"path"
	"sync"

	"golang.org/x/sync/errgroup"

	"dfs/client"
	"dfs/internal/dfs"
)

// A listing describes the target of a symbolic link, as GETFILESTATUS does. HDFS has links
// disabled, so its clients silently skip an entry of type SYMLINK.

const (
	groupEntries       = 64 // entries whose links are resolved before any of them is sent
	maxConcurrentLinks = 16 // links that are resolved concurrently
)

// nameOnly reports whether an entry has no attributes, as in a directory that the user may read but
// not search.
func nameOnly(i *client.FileInfo) bool { return i.Attr.Nlink == 0 }

// entries calls each for the entries of a directory that follow the name after, or once if the path
// is a file. If each returns fs.SkipAll, entries stops without an error.
func (q *request) entries(ctx context.Context, after string, each func(fileStatus) error) error {
	l := lister{request: q, each: each, onPath: sync.OnceValues(func() (map[dfs.InodeID]bool, error) { return q.directoriesOnPath(ctx) })}
	err := q.FS.ReadDirFunc(ctx, q.path, after, func(i *client.FileInfo) error {
		if nameOnly(i) {
			return client.ErrPermission
		}
		if l.group = append(l.group, i); len(l.group) < groupEntries {
			return nil
		}
		return l.flush(ctx)
	})
	if err == nil {
		if err = l.flush(ctx); errors.Is(err, fs.SkipAll) {
			return nil
		}
	}
	if !errors.Is(err, client.ErrNotDir) {
		return err
	}
	a, err := q.stat(ctx)
	switch {
	case err != nil:
		return err
	case a.Mode.IsDir(): // a directory has replaced the file meanwhile
		return q.entries(ctx, after, each)
	}
	return each(q.statusOf("", a))
}

// lister holds the entries that were read and are not yet described.
type lister struct {
	*request
	each   func(fileStatus) error
	onPath func() (map[dfs.InodeID]bool, error)
	group  []*client.FileInfo
}

// flush describes the entries of the group, in order.
func (l *lister) flush(ctx context.Context) error {
	group := l.group
	l.group = group[:0]
	var links errgroup.Group
	links.SetLimit(maxConcurrentLinks)
	for i, entry := range group {
		if entry.Type() == fs.ModeSymlink {
			links.Go(func() (err error) {
				group[i], err = l.follow(ctx, entry)
				return err
			})
		}
	}
	if err := links.Wait(); err != nil {
		return err
	}
	for _, entry := range group {
		a, err := l.exact(ctx, path.Join(l.path, entry.Name()), entry)
		if err == nil {
			err = l.each(l.statusOf(entry.Name(), a))
		}
		if err != nil {
			return err
		}
	}
	return nil
}

// follow describes the target of a link under the link's name. It returns the link itself if that
// dangles, is forbidden, or leads to a directory on the listed path, where a walk would never end.
// Any other failure fails the listing, because the client would otherwise skip data.
func (l *lister) follow(ctx context.Context, link *client.FileInfo) (*client.FileInfo, error) {
	target, err := l.FS.Stat(ctx, path.Join(l.path, link.Name()))
	switch {
	case cannotFollow(err) && !(errors.Is(err, client.ErrPermission) && l.keyRejected()):
		return link, nil
	case err != nil || !target.IsDir():
		return target, err
	}
	onPath, err := l.onPath()
	if onPath[target.Attr.Inode] {
		return link, err
	}
	return target, err
}

// directoriesOnPath returns the directories to which the request's path and its prefixes lead.
func (q *request) directoriesOnPath(ctx context.Context) (map[dfs.InodeID]bool, error) {
	dirs := map[dfs.InodeID]bool{}
	for p := q.path; ; p = path.Dir(p) {
		if info, err := q.FS.Peek(ctx, p, false); err == nil {
			dirs[info.Attr.Inode] = true
		} else if !cannotFollow(err) {
			return nil, err
		}
		if p == "/" {
			return dirs, nil
		}
	}
}
