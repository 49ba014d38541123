// Package listing reads a directory, or a whole tree, page by page with a caller's permissions. It
// only reads, on the caller's goroutine, and keeps nothing between two pages.
package listing

import (
	"cmp"
	"errors"

	"google.golang.org/protobuf/proto"

	"dfs/internal/dfs"
	"dfs/internal/dfserr"
	"dfs/internal/namespace"
	"dfs/internal/permission"
	"dfs/master/internal/state/schema"
	dfsv1 "dfs/proto/dfs/v1"
)

// Limits on one page of a directory listing.
const (
	defaultPage  = 1000 // entries
	maxPage      = 4096
	maxPageBytes = 3 * dfs.MiB
	// entryBytes is an upper bound on an entry's size, without its name, link target and ACLs.
	entryBytes = 160
)

// Page is one page of a directory listing.
type Page struct {
	Dir     *dfsv1.Attr
	Parent  dfs.InodeID
	Entries *dfsv1.DirEntries
	Total   int64       // the entries of all pages; 0 if Partial
	End     bool        // no name follows
	Partial bool        // the caller sees only the path to the subtree to which it is confined
	Open    []OpenEntry // ascending
}

// OpenEntry is an entry of a page whose file has an open tail, and so may be longer than the state
// records.
type OpenEntry struct {
	At   int
	Attr *dfsv1.Attr
}

// dirPage builds a Page of at most size entries.
type dirPage struct {
	Page
	size, count int
	bytes       int
	attr        dfsv1.Attr // reused
}

func newDirPage(dir *dfsv1.Attr, size int) *dirPage {
	e := &dfsv1.DirEntries{Names: make([]byte, 0, 16*size), NameBytes: make([]uint32, size), Inode: make([]uint64, size), Mode: make([]uint32, size)}
	return &dirPage{Page: Page{Dir: dir, Entries: e, End: true}, size: size}
}

// add appends an entry whose inode is n. If n is nil, the entry has only its number and type. If
// the page is full, add appends nothing and returns false.
func (p *dirPage) add(name []byte, d namespace.Dentry, n *namespace.Inode) bool {
	bytes := entryBytes + len(name)
	if n != nil {
		bytes += len(n.Target) + len(n.ACL) + len(n.DefaultACL)
	}
	if p.count == p.size || p.bytes+bytes > maxPageBytes {
		p.End = false
		return false
	}
	i, e := p.count, p.Entries
	p.count++
	p.bytes += bytes
	e.Names = append(e.Names, name...)
	e.NameBytes[i] = uint32(len(name))
	if n == nil {
		e.Inode[i], e.Mode[i] = uint64(d.Inode), d.Type
		return true
	}
	schema.SetAttr(&p.attr, d.Inode, n)
	e.SymlinkTargets = append(e.SymlinkTargets, n.Target...)
	setColumn(&e.SymlinkTargetBytes, i, p.size, uint32(len(n.Target)))
	setEntry(e, i, p.size, &p.attr)
	if n.TailOpen {
		setColumn(&e.TailOpen, i, p.size, true)
		p.Open = append(p.Open, OpenEntry{i, schema.AttrOf(d.Inode, n)})
	}
	return true
}

// page returns the finished Page.
func (p *dirPage) page() Page {
	e := p.Entries
	cutColumns(p.count, &e.NameBytes, &e.Mode, &e.Uid, &e.Gid, &e.Nlink, &e.Rdev, &e.SymlinkTargetBytes, &e.Replication, &e.Xattrs, &e.Flags)
	cutColumns(p.count, &e.Acl, &e.DefaultAcl)
	cutColumns(p.count, &e.Inode, &e.Version)
	cutColumns(p.count, &e.Length, &e.AtimeNs, &e.MtimeNs, &e.CtimeNs, &e.BtimeNs, &e.ChunkSize, &e.Chunks, &e.Holes)
	cutColumns(p.count, &e.Inline, &e.LengthIsBound, &e.TailOpen)
	return p.Page
}

// SetEntry replaces the attributes of entry i of a page, except the target of a link.
func SetEntry(e *dfsv1.DirEntries, i int, a *dfsv1.Attr) { setEntry(e, i, len(e.GetInode()), a) }

// SetLeased marks entry i of a page as one that may be cached.
func SetLeased(e *dfsv1.DirEntries, i int) { setColumn(&e.Leased, i, len(e.GetInode()), true) }

// setEntry sets the attributes of entry i of n, except the target of a link.
func setEntry(e *dfsv1.DirEntries, i, n int, a *dfsv1.Attr) {
	setColumn(&e.Inode, i, n, a.GetInode())
	setColumn(&e.Mode, i, n, a.GetMode())
	setColumn(&e.Uid, i, n, a.GetUid())
	setColumn(&e.Gid, i, n, a.GetGid())
	setColumn(&e.Nlink, i, n, a.GetNlink())
	setColumn(&e.Rdev, i, n, a.GetRdev())
	setColumn(&e.Length, i, n, a.GetLength())
	setColumn(&e.AtimeNs, i, n, a.GetAtimeNs())
	setColumn(&e.MtimeNs, i, n, a.GetMtimeNs())
	setColumn(&e.CtimeNs, i, n, a.GetCtimeNs())
	setColumn(&e.BtimeNs, i, n, a.GetBtimeNs())
	setColumn(&e.ChunkSize, i, n, a.GetChunkSize())
	setColumn(&e.Replication, i, n, a.GetReplication())
	setColumn(&e.Inline, i, n, a.GetInline())
	setColumn(&e.Chunks, i, n, a.GetChunks())
	setColumn(&e.Version, i, n, a.GetVersion())
	setColumn(&e.LengthIsBound, i, n, a.GetLengthIsBound())
	setColumn(&e.Xattrs, i, n, a.GetXattrs())
	setColumn(&e.Holes, i, n, a.GetHoles())
	setColumn(&e.Flags, i, n, a.GetFlags())
	setBytes(&e.Acl, i, n, a.GetAcl())
	setBytes(&e.DefaultAcl, i, n, a.GetDefaultAcl())
}

// setBytes is setColumn for bytes.
func setBytes(list *[][]byte, i, n int, v []byte) {
	if *list == nil && len(v) > 0 {
		*list = make([][]byte, n)
	}
	if *list != nil {
		(*list)[i] = v
	}
}

// setColumn sets element i of a column of n elements. It allocates the column at the first non-zero
// value.
func setColumn[T comparable](list *[]T, i, n int, v T) {
	if *list == nil {
		var zero T
		if v == zero {
			return
		}
		*list = make([]T, n)
	}
	(*list)[i] = v
}

// cutColumns shortens the allocated columns to n elements.
func cutColumns[T any](n int, lists ...*[]T) {
	for _, l := range lists {
		if *l != nil {
			*l = (*l)[:n]
		}
	}
}

// ReadDir returns the entries of a directory whose names sort after after (empty: from the start),
// at most limit of them (0: 1000; at most 4096). If namesOnly is set or the caller may not search
// the directory, the entries have only the inode number and type. Errors: those of Resolve;
// ErrNotDir; ErrPermission.
func ReadDir(v schema.Records, caller permission.Caller, ref namespace.Ref, after []byte, limit int, namesOnly bool) (Page, error) {
	id, dir, err := v.ResolveDir(caller, ref)
	if err != nil {
		return Page{}, err
	}
	if err := namespace.Check(caller, id, &dir, permission.Read); err != nil {
		return Page{}, err
	}
	namesOnly = namesOnly || namespace.Check(caller, id, &dir, permission.Exec) != nil
	within, err := namespace.LimitOf(v, caller)
	if err != nil {
		return Page{}, err
	}
	page, err := readDir(v, &within, id, &dir, after, limit, namesOnly)
	return page, v.CheckDelegations(err)
}

func readDir(v schema.Records, within *namespace.Limit, id dfs.InodeID, dir *namespace.Inode, after []byte, limit int, namesOnly bool) (Page, error) {
	if limit <= 0 {
		limit = defaultPage
	}
	limit = min(limit, maxPage)
	p := newDirPage(schema.AttrOf(id, dir), int(min(int64(limit), dir.Entries)))
	var inner error
	err := within.Dentries(v, id, after, func(name []byte, d namespace.Dentry) bool {
		if p.count == p.size && p.size < limit {
			inner = v.Fail(dfserr.Errorf(dfserr.ErrCorrupt, "directory %d has more entries than its count of %d", id, dir.Entries))
			return false
		}
		var n *namespace.Inode
		if !namesOnly && p.count < p.size {
			n, inner = v.SharedInode(d.Inode)
			if inner == nil && n == nil {
				inner = v.Fail(dfserr.Errorf(dfserr.ErrCorrupt, "%q in directory %d points to inode %d, which does not exist",
					name, id, d.Inode))
			}
			if inner != nil {
				return false
			}
			n = within.Shown(d.Inode, n)
		}
		return p.add(name, d, n)
	})
	err = cmp.Or(err, inner)
	p.Parent, p.Partial = dir.Parent, within.Above(id)
	if !p.Partial {
		p.Total = dir.Entries
	}
	// A scan of a damaged table ends early without an error, and a mirror would delete the rest.
	if err == nil && len(after) == 0 && p.End && !p.Partial && int64(p.count) < dir.Entries {
		err = v.Fail(dfserr.Errorf(dfserr.ErrCorrupt, "directory %d has %d of its %d entries", id, p.count, dir.Entries))
	}
	return p.page(), err
}

// PageXattrs returns the values of one extended attribute for a page of the same view: first that
// of the directory, and then those of the entries. A value is nil if the inode lacks it or the
// caller may not read it. The list ends early when the page and the values reach the limit of a
// page.
func PageXattrs(v schema.Records, c permission.Caller, page *Page, name []byte) ([][]byte, error) {
	inodes := append([]uint64{page.Dir.GetInode()}, page.Entries.GetInode()...)
	counts := append([]uint32{page.Dir.GetXattrs()}, page.Entries.GetXattrs()...) // The column is omitted if it has only zeros.
	values, bytes := make([][]byte, len(inodes)), proto.Size(page.Entries)
	for i, count := range counts {
		if i > 1 && bytes > maxPageBytes {
			return values[:i], nil
		}
		if count == 0 {
			continue
		}
		value, err := namespace.GetXattr(v, c, namespace.Ref{Inode: dfs.InodeID(inodes[i]), NoFollow: true}, name)
		err = v.CheckDelegations(err)
		if err != nil && !errors.Is(err, dfserr.ErrNoAttr) && !errors.Is(err, dfserr.ErrPermission) {
			return nil, err
		}
		values[i], bytes = value, bytes+len(value)
	}
	return values, nil
}
