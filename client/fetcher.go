package client

import (
	"io"

	"dfs/client/internal/files"
	"dfs/client/internal/metacache"
	"dfs/internal/dfs"
	"dfs/internal/permission"
)

// fetcher adapts the client for package ahead. It implements ahead.Dirs and ahead.Files.
type fetcher struct{ c *Client }

func (f fetcher) Go(do func()) { f.c.tasks.Go(do) }

func (f fetcher) Unlisted(who Caller, dir dfs.InodeID) bool {
	return !f.c.tree.Listed(dir) && !f.c.masters.Snapshots.IsList(dir) && f.c.may(who, dir, permission.Read|permission.Exec)
}

func (f fetcher) List(who Caller, dir dfs.InodeID) (below []dfs.InodeID, ok bool) {
	page, err := f.c.Inodes().list(f.c.tasks.Life, who, dir, nil, listPage, true)
	return page.dirs(), err == nil && page.End
}

// dirs returns the directories among the entries.
func (p *DirPage) dirs() (all []dfs.InodeID) {
	for _, e := range p.Entries {
		if e.IsDir() {
			all = append(all, e.Attr.Inode)
		}
	}
	return all
}

func (f fetcher) Size(inode dfs.InodeID) int64 {
	if a, ok := f.c.tree.Attr(inode); ok && a.IsRegular() {
		return a.Length
	}
	return 0
}

// open opens a file for reading, as root or as its owner. It returns nil if that takes a call to
// the leader. A program gets the prefetched bytes only after an open of its own.
func (f fetcher) open(inode dfs.InodeID) *files.File {
	file, _ := f.c.files.OpenLeased(inode, func(a *metacache.Attr) bool {
		return f.c.permits(Caller{}, a, permission.Read) || f.c.permits(Caller{UID: a.UID, GID: a.GID}, a, permission.Read)
	})
	return file
}

func (f fetcher) Locate(inodes []dfs.InodeID) (inline map[dfs.InodeID][]byte) {
	var opened []*files.File
	for _, inode := range inodes {
		if file := f.open(inode); file != nil {
			opened = append(opened, file)
		}
	}
	inline = f.c.files.LocateMany(f.c.tasks.Life, opened)
	for _, file := range opened {
		_, _, _ = file.Close(f.c.tasks.Life, true, nil) // it was only read
	}
	return inline
}

func (f fetcher) Read(inode dfs.InodeID, size int64) (data []byte, ok bool) {
	file := f.open(inode)
	if file == nil {
		return nil, false
	}
	data = make([]byte, size+1)
	n, err := file.ReadAt(f.c.tasks.Life, data, 0)
	_, _, _ = file.Close(f.c.tasks.Life, true, nil) // it was only read
	return data[:n], err == io.EOF
}
