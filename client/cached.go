package client

import (
	"sync/atomic"
	"time"

	"dfs/client/internal/metacache"
	"dfs/internal/dfs"
	"dfs/internal/dfserr"
	"dfs/internal/namespace"
	"dfs/internal/permission"
)

// This file holds the cached answers of Inodes. See metacache.Tree for when they are valid.

// lease prepares a request whose reply may be cached. It returns the session to which the leader
// should grant a lease, or 0 if the client does not cache, and the Mark for storing the reply.
func (c *Client) lease() (session uint64, m metacache.Mark) {
	if !c.cfg.CacheNames {
		return 0, 0
	}
	c.masters.Wake()
	m = c.tree.Mark()
	return c.masters.SessionID(), m
}

// cachedLookup answers a lookup from the cache, if possible. err is then nil or ErrNotExist.
func (c *Client) cachedLookup(who Caller, parent dfs.InodeID, name []byte) (_ Attr, ok bool, err error) {
	key := metacache.Name{Dir: parent, Name: string(name)}
	if dfs.CheckName(name) != nil || !c.may(who, parent, permission.Exec) || !c.mayEnter(who, key) {
		return Attr{}, false, nil
	}
	a, absent, ok := c.cachedName(key)
	if absent {
		return Attr{}, true, errAbsent(parent, name)
	}
	return attrOf(a), ok, nil
}

func errAbsent(dir dfs.InodeID, name []byte) error {
	return dfserr.Errorf(dfserr.ErrNotExist, "%q in directory %d", name, dir)
}

// cachedPage returns a page of a directory, if all of it is cached.
func (c *Client) cachedPage(who Caller, dir dfs.InodeID, after string, limit int) (DirPage, bool) {
	if limit <= 0 || !c.may(who, dir, permission.Read) {
		return DirPage{}, false
	}
	known, ok := c.tree.List(dir, after, limit)
	page := DirPage{Parent: known.Parent, End: known.End, Entries: make([]*FileInfo, len(known.Entries))}
	infos := make([]FileInfo, len(known.Entries))
	for i, e := range known.Entries {
		infos[i] = FileInfo{name: e.Name, Attr: attrOf(*e.Attr)}
		page.Entries[i] = &infos[i]
	}
	return page, ok
}

// cachedNames answers ReadNames, if all of the page is cached.
func (c *Client) cachedNames(
	who Caller, dir dfs.InodeID, after string, limit int, each func(string, dfs.InodeID, uint32),
) (parent dfs.InodeID, end, ok bool) {
	if limit <= 0 || !c.may(who, dir, permission.Read) {
		return 0, false, false
	}
	parent, entries, end, ok := c.tree.Names(dir, after, limit)
	if !ok {
		return 0, false, false
	}
	var dirs []dfs.InodeID
	for _, e := range entries {
		if each(e.Name, e.Inode, e.Type); e.Type == namespace.TypeDir {
			dirs = append(dirs, e.Inode)
		}
	}
	if after == "" {
		c.walks.Listed(who, dir, dirs)
	}
	return parent, end, true
}

// may reports whether cached attributes show that a caller has the given access to a directory.
func (c *Client) may(who Caller, dir dfs.InodeID, want permission.Access) bool {
	if c.CountsAs(who).UID == 0 {
		return true
	}
	a, ok := c.cachedAttr(dir)
	return ok && c.permits(who, &a, want)
}

// permits reports whether an inode's mode and ACL grant a caller the given access. It ignores
// capabilities, which only the leader evaluates.
func (c *Client) permits(who Caller, a *metacache.Attr, want permission.Access) bool {
	who = c.CountsAs(who)
	return namespace.Check(permission.Caller{UID: who.UID, GID: who.GID, Groups: who.Groups}, a.ID, &a.Inode, want) == nil
}

// searchesAlone reports whether cached attributes show that a user may search a directory, whatever
// the user's groups are: all users may, or this one owns it and may.
func (c *Client) searchesAlone(uid uint32, dir dfs.InodeID) bool {
	const byAll, byOwner = 0o111, 0o100
	a, ok := c.cachedAttr(dir)
	return ok && (a.Mode&byAll == byAll && a.ACL == "" || a.Mode&byOwner != 0 && a.UID == c.CountsAs(Caller{UID: uid}).UID)
}

// Holder is an external cache, such as a kernel's, of what Inodes has answered from memory. It may
// use its copies until the client invalidates them.
type Holder interface {
	// Forget returns once no copy of the inodes' attributes that predates the call is in use.
	Forget(inodes ...InodeID)
	// ForgetAll does the same for all inodes.
	ForgetAll()
}

// NameHolder is a Holder that also caches the names of directories, each for NameValid after
// MayKeepName has allowed it. It must itself invalidate the names that this client renames or
// removes.
type NameHolder interface {
	Holder
	// Named returns those of dirs whose names may be in use, or all such directories if dirs is
	// empty. A name must count as in use from before the call of MayKeepName. Named never blocks.
	Named(dirs ...InodeID) []InodeID
	// ForgetName is called before another client renames or removes a directory. That client waits
	// until ForgetName has returned and Named omits the directory, or until the name expires.
	ForgetName(dir InodeID)
}

// NameValid is how long a NameHolder may use a name.
const NameValid = time.Second

// MayKeepName reports whether name in parent refers to directory dir, and the NameHolder may cache
// that. It never blocks.
func (i Inodes) MayKeepName(parent InodeID, name string, dir InodeID) bool {
	if InSnapshot(dir) { // the leader recalls no names there
		return false
	}
	if !i.c.tree.TrustedFor(NameValid) { // the name must not outlive the cache's trust
		return false
	}
	a, absent, ok := i.c.tree.Lookup(metacache.Name{Dir: parent, Name: name})
	return ok && !absent && a.ID == dir && a.IsDir()
}

// HeldBy registers the Holder of copies of the attributes that Known returns; nil unregisters it.
// The client invalidates the copies before another client's change is acknowledged, and before its
// own changing methods return. The Holder is not notified when trust in the cache lapses, so it may
// use a result of Known only for a short time.
func (i Inodes) HeldBy(h Holder) { i.c.copies.held.Store(&h) }

// copies forwards to the Holder, if there is one. It implements pending.Copies.
type copies struct{ held atomic.Pointer[Holder] }

func (c *copies) holder() Holder {
	if h := c.held.Load(); h != nil {
		return *h
	}
	return nil
}

func (c *copies) Forget(inodes ...dfs.InodeID) {
	if h := c.holder(); h != nil {
		h.Forget(inodes...)
	}
}

func (c *copies) ForgetAll() {
	if h := c.holder(); h != nil {
		h.ForgetAll()
	}
}

func (c *copies) Named(dirs ...dfs.InodeID) []dfs.InodeID {
	if h, ok := c.holder().(NameHolder); ok {
		return h.Named(dirs...)
	}
	return nil
}

func (c *copies) ForgetName(dir dfs.InodeID) {
	if h, ok := c.holder().(NameHolder); ok {
		h.ForgetName(dir)
	}
}
