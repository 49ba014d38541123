package fusefs

import (
	"dfs/client"
	"dfs/internal/dfs"
)

// An inode in a snapshot has a number of this mount's own, so that programs can tell it from the
// live inode. A mount whose root is in a snapshot has only one version of each inode. It shows the
// live numbers, by which backup programs recognize unchanged files. Node ids stay the mount's own.

// present turns an inode's attributes into those that programs see.
func (s *Server) present(a *Attr) {
	s.opts.show.apply(a)
	inode := a.Inode
	if s.hasBegun() && s.liveNumber != nil { // until then, attach may be setting it
		inode = s.liveNumber(inode)
	}
	a.ShownInode = shownNumber(inode)
}

// shownNumber returns an inode's st_ino. It is below 2^53, because JavaScript rounds larger
// numbers, and its programs then take different files for hard links.
func shownNumber(inode dfs.InodeID) dfs.InodeID {
	if inode >= virtualDir {
		return dfs.InodeLimit - 1 - (inode - virtualDir)
	}
	return client.ShortInode(inode)
}
