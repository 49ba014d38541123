package client

import (
	"io"

	"dfs/internal/dfs"
)

// fetcher is the client as package ahead sees it. It implements ahead.Leases, ahead.Dirs and
// ahead.Files.
type fetcher struct{ c *Client }

func (f fetcher) Go(do func())                     { f.c.wg.Go(do) }
func (f fetcher) Serial(inode dfs.InodeID) uint64  { return f.c.Inodes().Lease(inode) }
func (f fetcher) Edition(inode dfs.InodeID) uint64 { return f.c.tree.Edition(inode) }

func (f fetcher) Unlisted(who Caller, dir dfs.InodeID) bool {
	return !f.c.tree.Listed(dir) && f.c.may(who, dir, 0o4) && f.c.may(who, dir, 0o1)
}

func (f fetcher) List(who Caller, dir dfs.InodeID) (below []dfs.InodeID, ok bool) {
	page, err := f.c.Inodes().list(f.c.ctx, who, dir, nil, listPage)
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
	if a, ok := f.c.tree.Attr(inode); ok && a.Mode.IsRegular() {
		return a.Size
	}
	return 0
}

func (f fetcher) Read(inode dfs.InodeID, size int64) (data []byte, ok bool) {
	file, _ := f.c.Inodes().openLeased(Caller{}, inode, true)
	if file == nil {
		return nil, false
	}
	data = make([]byte, size+1)
	n, err := file.readAt(f.c.ctx, data, 0)
	_ = file.Close() // it was only read
	return data[:n], err == io.EOF
}
