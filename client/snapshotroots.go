package client

import (
	"reflect"
	"sync"

	"dfs/client/internal/metacache"
	"dfs/internal/boottime"
	"dfs/internal/dfs"
)

// snapshotRoots caches the .snapshot directories, and the roots of the snapshots in them. Unlike
// what is inside a snapshot, these change, and the leader gives no lease on them. Each entry is
// therefore used only briefly, which still saves a mount three calls for every path that it walks.
// The leader announces a change, and waits until the client has confirmed it or the entries have
// expired. Absent names are not cached, so a new snapshot is visible at once.
type snapshotRoots struct {
	mu sync.Mutex
	m  map[metacache.Name]snapshotRoot // guarded by mu; a .snapshot directory is also under its own empty name
}

type snapshotRoot struct {
	attr  metacache.Attr
	asked boottime.Instant
	who   Caller // for whom the request was sent
}

// snapshotRootsMax bounds the cached entries.
const snapshotRootsMax = 4096

// keepSnapshotRoot stores the attributes from a request that was sent at asked, if they are those
// of a .snapshot directory or of a snapshot's root. name is the name that was looked up, or zero.
func (c *Client) keepSnapshotRoot(asked boottime.Instant, who Caller, name metacache.Name, a *metacache.Attr) {
	isList := c.masters.Snapshots.IsList(a.ID)
	if !c.cfg.CacheNames || !isList && !c.masters.Snapshots.IsList(name.Dir) {
		return
	}
	if !isList && c.masters.Snapshots.NoteName(a.ID, name.Name) {
		c.tree.DropFunc(InSnapshot) // If it was history, its files now have their real permissions.
	}
	roots := &c.snapshotRoots
	roots.mu.Lock()
	defer roots.mu.Unlock()
	if roots.m == nil || len(roots.m) >= snapshotRootsMax {
		roots.m = map[metacache.Name]snapshotRoot{}
	}
	if roots.m[name] = (snapshotRoot{*a, asked, who}); isList {
		roots.m[metacache.Name{Dir: a.ID}] = snapshotRoot{*a, asked, who}
	}
}

func (c *Client) snapshotRoot(name metacache.Name) (metacache.Attr, bool) {
	c.snapshotRoots.mu.Lock()
	found, ok := c.snapshotRoots.m[name]
	c.snapshotRoots.mu.Unlock()
	_, trusted := c.tree.Trusted() // the leader announces changes only to clients that may trust their caches
	return found.attr, ok && trusted && c.masters.Snapshots.Recent(found.asked)
}

// mayEnter reports whether the cache may answer a caller's lookup. The leader decides for each
// caller who may enter a snapshot, by directories that the client does not know.
func (c *Client) mayEnter(who Caller, name metacache.Name) bool {
	if !c.masters.Snapshots.IsList(name.Dir) {
		return true
	}
	c.snapshotRoots.mu.Lock()
	defer c.snapshotRoots.mu.Unlock()
	return reflect.DeepEqual(c.snapshotRoots.m[name].who, who)
}

// cachedAttr returns an inode's attributes from either cache.
func (c *Client) cachedAttr(inode dfs.InodeID) (a metacache.Attr, ok bool) {
	if a, ok = c.tree.Attr(inode); ok || !InSnapshot(inode) {
		return a, ok
	}
	return c.snapshotRoot(metacache.Name{Dir: inode})
}

// cachedName looks a name up in both caches. It never reports .snapshot as absent, because listings
// omit that name.
func (c *Client) cachedName(name metacache.Name) (a metacache.Attr, absent, ok bool) {
	a, absent, ok = c.tree.Lookup(name)
	if name.Name == dfs.SnapshotDir && (absent || !ok) || !ok && InSnapshot(name.Dir) {
		a, ok = c.snapshotRoot(name)
		return a, false, ok
	}
	return a, absent, ok
}
