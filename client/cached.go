package client

import (
	"sync/atomic"

	"dfs/client/metacache"
	"dfs/internal/dfs"
	"dfs/internal/dfserr"
	"dfs/internal/namespace"
)

// What Inodes answers from memory. See metacache.Tree for when that is allowed.

// lease prepares a request for something that may be cached: the session to grant a lease to, 0
// when nothing is to be cached, and the moment.
func (c *Client) lease() (session uint64, m metacache.Mark) {
	if !c.cfg.CacheNames {
		return 0, 0
	}
	c.masters.Wake()
	m = c.tree.Mark()
	return c.masters.SessionID(), m
}

// cachedLookup answers a lookup from memory, if it can: err is then nil or ErrNotExist.
func (c *Client) cachedLookup(who Caller, parent dfs.InodeID, name []byte) (_ Attr, ok bool, err error) {
	if dfs.CheckName(name) != nil || !c.may(who, parent, namespace.Exec) {
		return Attr{}, false, nil
	}
	a, absent, ok := c.tree.Lookup(metacache.Name{Dir: parent, Name: string(name)})
	if absent {
		return Attr{}, true, errAbsent(parent, name)
	}
	return attrOf(a), ok, nil
}

func errAbsent(dir dfs.InodeID, name []byte) error {
	return dfserr.Errorf(dfserr.ErrNotExist, "%q in directory %d", name, dir)
}

// cachedPage lists a part of a directory from memory, if all of it is there.
func (c *Client) cachedPage(who Caller, dir dfs.InodeID, after string, limit int) (DirPage, bool) {
	if limit <= 0 || !c.may(who, dir, namespace.Read) {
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

// may reports whether somebody is known to have permissions on a directory.
func (c *Client) may(who Caller, dir dfs.InodeID, want namespace.Access) bool {
	if c.CountsAs(who).UID == 0 {
		return true
	}
	a, ok := c.tree.Attr(dir)
	return ok && c.permits(who, &a, want)
}

// permits reports whether an inode's mode gives somebody permissions. Capabilities are for the
// master to judge.
func (c *Client) permits(who Caller, a *metacache.Attr, want namespace.Access) bool {
	who = c.CountsAs(who)
	return namespace.Check(namespace.Caller{UID: who.UID, GID: who.GID, Groups: who.Groups}, a.ID, &a.Inode, want) == nil
}

// allSearch reports whether everybody is known to be allowed to look up names in a directory.
func (c *Client) allSearch(dir dfs.InodeID) bool {
	const search = 0o111
	a, ok := c.tree.Attr(dir)
	return ok && a.Mode&search == search && a.ACL == ""
}

// Holder keeps copies, outside of the client, of what Inodes has answered from memory, for as long
// as it is told nothing else.
type Holder interface {
	// Forget returns once no copy of the inodes' attributes is in use that was made before the
	// call.
	Forget(inodes ...dfs.InodeID)
	// ForgetAll does so for all inodes.
	ForgetAll()
}

// NameHolder is a Holder that also keeps the names of directories, each for NameValid after
// MayKeepName has allowed it. What this client renames or removes it sees to by itself.
type NameHolder interface {
	Holder
	// Named returns those of some directories whose names may be in use; without any named, all.
	// A name counts from before the call of MayKeepName. It never waits.
	Named(dirs ...dfs.InodeID) []dfs.InodeID
	// ForgetName is called before another client renames or removes a directory. That one waits
	// until it has returned and the directory is not Named any more, or the name is over.
	ForgetName(dir dfs.InodeID)
}

// NameValid is for how long a NameHolder may use a name.
const NameValid = dfs.NameValid

// MayKeepName reports whether a name stands for a directory, and the NameHolder may go by that. It
// never waits.
func (t Inodes) MayKeepName(parent dfs.InodeID, name string, dir dfs.InodeID) bool {
	if !t.c.masters.AsksNames() || !t.c.tree.TrustedFor(NameValid) { // so that it ends with the trust
		return false
	}
	a, absent, ok := t.c.tree.Lookup(metacache.Name{Dir: parent, Name: name})
	return ok && !absent && a.ID == dir && a.IsDir()
}

// HeldBy says who keeps copies of the attributes that Known returns. It is told to forget them
// before others' changes are acknowledged, and before methods return that have made changes. What
// Known returned must not be used any more a short while after it was asked: of the end of trust
// the holder is not told. Nil: nobody does any more.
func (t Inodes) HeldBy(h Holder) { t.c.copies.held.Store(&h) }

// copies is the Holder, if there is one. It implements pending.Copies.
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
