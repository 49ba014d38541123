package reconcile

import (
	"context"
	"errors"
	"io/fs"
	"maps"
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

// lookUp returns what has a name in dir, or nil. dir may be nil, or no directory.
func lookUp(ctx context.Context, c *client.Client, dir *client.Attr, name string) (*client.Attr, error) {
	if err := dfs.CheckName([]byte(name)); err != nil || dir == nil || !dir.Mode.IsDir() {
		return nil, err
	}
	if name == dfs.SnapshotDir { // without a real entry, a lookup would find the snapshots
		all, err := list(ctx, c, dir)
		return all[name], err
	}
	info, err := c.Peek(rootedAt(ctx, dir), "/"+name, true)
	if errors.Is(err, client.ErrNotExist) {
		return nil, nil
	} else if err != nil {
		return nil, err
	}
	return &info.Attr, nil
}

const (
	fewNames         = 32 // up to this many lookups are cheaper than one page of a large directory
	entriesPerLookup = 8  // a lookup costs about as much as this many entries of a listing
)

// listSome is list for some names. Its cost depends on their number, and not on the size of dir.
func (w *walk) listSome(ctx context.Context, c *client.Client, dir *client.Attr, names map[string]*change) (listing, error) {
	found, left := listing{}, maps.Clone(names)
	if len(names) > fewNames {
		budget := entriesPerLookup * len(names)
		err := c.ReadDirFunc(rootedAt(ctx, dir), "/", "", func(e *client.FileInfo) error {
			if names[e.Name()] != nil {
				found[e.Name()] = new(e.Attr)
				delete(left, e.Name())
			}
			if budget--; budget == 0 {
				return fs.SkipAll
			}
			return dfs.CheckName([]byte(e.Name()))
		})
		if err != nil || budget > 0 {
			return found, err
		}
	}
	var mu sync.Mutex // guards found
	return found, w.forNames(ctx, maps.Keys(left), func(ctx context.Context, name string) error {
		a, err := lookUp(ctx, c, dir, name)
		if a != nil {
			mu.Lock()
			defer mu.Unlock()
			found[name] = a
		}
		return err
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
	dir, err := t.find(ctx, parent)
	if err != nil {
		return nil, err
	}
	found, err := lookUp(ctx, t.c, dir, name)
	if found != nil && found.Mode.IsDir() {
		t.dirs.Store(path, found)
	}
	return found, err
}

// split returns the directory and the last name of a relative path.
func split(path string) (dir, name string) {
	i := strings.LastIndexByte(path, '/')
	return path[:max(i, 0)], path[i+1:]
}

func isSlash(r rune) bool { return r == '/' }
