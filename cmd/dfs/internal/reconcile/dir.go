package reconcile

import (
	"context"
	"errors"
	"strings"
	"sync"

	"dfs/client"
	"dfs/internal/dfs"
)

// This file reads trees by inode, so that no rename or symbolic link can redirect a job.

// Dir is a live directory in a cluster.
type Dir struct {
	Client      *client.Client // acts as root
	Path, Shown string
	Attr        *client.Attr
}

// Pin returns a context in which d.Path leads to d. It is only for calls of d.Client.
func (d Dir) Pin(ctx context.Context) context.Context {
	return client.Below(ctx, d.Path, (&client.FileInfo{Attr: *d.Attr}).Dir())
}

// rootedAt returns a context in which "/" is dir, and "/name" its entry.
func rootedAt(ctx context.Context, dir *client.Attr) context.Context {
	return Dir{Path: "/", Attr: dir}.Pin(ctx)
}

// listing has the entries of a directory by name.
type listing map[string]*client.Attr

// list reads a directory. A nil dir is empty.
func list(ctx context.Context, c *client.Client, dir *client.Attr) (listing, error) {
	all := listing{}
	if dir == nil {
		return all, nil
	}
	return all, c.ReadDirFunc(rootedAt(ctx, dir), "/", "", func(e *client.FileInfo) error {
		all[e.Name()] = &e.Attr
		return dfs.CheckName([]byte(e.Name()))
	})
}

// snapshotTree looks up paths in a snapshot. It is safe for concurrent use.
type snapshotTree struct {
	c    *client.Client
	root *client.Attr
	dirs sync.Map // the *client.Attr of the directories that it has found, by path
}

// find returns what is at a relative path, or nil.
func (t *snapshotTree) find(ctx context.Context, path string) (*client.Attr, error) {
	if path == "" {
		return t.root, nil
	}
	if dir, ok := t.dirs.Load(path); ok {
		return dir.(*client.Attr), nil
	}
	parent, name := split(path)
	if err := dfs.CheckName([]byte(name)); err != nil {
		return nil, err
	}
	dir, err := t.find(ctx, parent)
	if dir == nil || !dir.Mode.IsDir() {
		return nil, err
	}
	info, err := t.c.Peek(rootedAt(ctx, dir), "/"+name, true)
	switch {
	case errors.Is(err, client.ErrNotExist):
		return nil, nil
	case err != nil:
		return nil, err
	case info.IsDir():
		t.dirs.Store(path, &info.Attr)
	}
	return &info.Attr, nil
}

// split returns the directory and the last name of a relative path.
func split(path string) (dir, name string) {
	i := strings.LastIndexByte(path, '/')
	return path[:max(i, 0)], path[i+1:]
}
