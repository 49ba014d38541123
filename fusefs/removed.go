package fusefs

import (
	"context"
	"errors"

	"bazil.org/fuse"

	"dfs/internal/dfs"
	"dfs/internal/dfserr"
)

// A directory that has been removed goes on to exist for who is in it, or has it open: it has
// attributes, is empty, and nothing can be made in it (ENOENT). The cluster keeps none, as nothing
// can come of it. So the mount answers for those that it has removed itself, while the kernel
// refers to them.

// remove answers UNLINK and RMDIR.
func (s *Server) remove(ctx context.Context, r *fuse.RemoveRequest) error {
	who, parent, name := s.caller(&r.Header), s.inodeOf(r.Node), []byte(r.Name)
	var a Attr
	if r.Dir {
		var ok bool
		if a, _, ok = s.backend.LookupKnown(who.UID, parent, name); !ok {
			a, _ = s.backend.Lookup(ctx, who, parent, name) // an error comes again with the removal
		}
	}
	if err := s.backend.Remove(ctx, who, parent, name, r.Dir); err != nil {
		s.invalidateIfAborted(ctx, location{r.Node, r.Name})
		return err
	}
	if a.Inode != 0 {
		s.attrs.markRemoved(a)
	}
	r.Respond()
	return nil
}

// markRemoved keeps the attributes of a directory that has been removed, if the kernel refers to it.
func (h *attrTracker) markRemoved(a Attr) {
	s := h.shard(a.Inode)
	s.mu.Lock()
	defer s.mu.Unlock()
	if e, ok := s.inodes[a.Inode]; ok {
		a.Nlink = 0
		e.removed = &a
		s.inodes[a.Inode] = e
	}
}

// removedAttr returns what to answer in place of the error that the cluster knows no such inode: the
// attributes of a directory that was removed here.
func (h *attrTracker) removedAttr(err error, inode dfs.InodeID) (a Attr, ok bool) {
	if !errors.Is(err, dfserr.ErrStaleInode) {
		return Attr{}, false
	}
	s := h.shard(inode)
	s.mu.Lock()
	defer s.mu.Unlock()
	if e := s.inodes[inode]; e.removed != nil {
		return *e.removed, true
	}
	return Attr{}, false
}
