package fusefs

import "dfs/internal/dfs"

// An inode in a snapshot has a number of this mount's own, so that programs can tell it from the
// live inode. A mount whose root is in a snapshot has only one version of each inode. It shows the
// live numbers, by which backup programs recognize unchanged files. Node ids stay the mount's own.

// versioned is a Backend that has snapshots.
type versioned interface {
	// LiveNumbers returns the function that gives the live number of each inode below a directory.
	// It returns nil unless they are all in one snapshot.
	LiveNumbers(dir dfs.InodeID) func(dfs.InodeID) dfs.InodeID
}

// present turns an inode's attributes into those that programs see.
func (s *Server) present(a *Attr) {
	s.opts.show.apply(a)
	if s.hasBegun() && s.liveNumber != nil { // until then, attach may be setting it
		a.ShownInode = s.liveNumber(a.Inode)
	}
}
