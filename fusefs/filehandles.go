package fusefs

import (
	"context"

	"bazil.org/fuse"

	"dfs/client"
	"dfs/fusefs/internal/wire"
	"dfs/internal/dfs"
	"dfs/internal/dfserr"
)

// A file handle (name_to_handle_at(2)) holds a node id. That is the inode number, which is the same
// on every mount and is never reused. To open a handle whose inode it has not cached, the kernel
// looks up "." in that inode, whatever its type. It then connects a directory to the tree by
// looking up "..".

// resolvesHandles reports whether the mount looks inodes up by number. A number says nothing about
// where a file is, so a mount that is confined in any way must not.
func (s *Server) resolvesHandles() bool {
	return s.root == dfs.RootInode && s.backend.ReachesAll()
}

// lookupForHandle answers a LOOKUP of "." or "..". It checks no permission, as a local file system
// does not: the kernel demands CAP_DAC_READ_SEARCH, and the open is checked as usual.
func (s *Server) lookupForHandle(ctx context.Context, r *fuse.LookupRequest) error {
	inode := s.inodeOf(r.Node)
	if !s.resolvesHandles() || client.InSnapshot(inode) { // such a number is this mount's own
		return dfserr.Errorf(dfserr.ErrStaleInode, "this mount does not resolve the file handle of inode %d", inode)
	}
	var a Attr
	var err error
	if r.Name == "." {
		a, err = s.backend.GetAttr(ctx, inode)
	} else {
		a, err = s.backend.Lookup(ctx, client.Caller{}, inode, []byte(".."))
	}
	if err != nil {
		return err
	}
	if a.Nlink == 0 {
		return dfserr.Errorf(dfserr.ErrStaleInode, "inode %d has been deleted", a.Inode)
	}
	s.attrs.Ref(a.Inode)
	s.offer(&r.Header, &a, false)
	s.present(&a)
	out := wire.NewReply(wire.EntrySize)
	out.Entry(a.raw(), 0, 0) // no validity: there is no name, and no lease was recorded
	s.sendReference(&r.Header, a.Inode, out)
	return nil
}
