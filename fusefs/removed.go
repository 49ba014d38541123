package fusefs

import (
	"context"
	"errors"

	"bazil.org/fuse"

	"dfs/internal/dfs"
	"dfs/internal/dfserr"
)

// A removed directory still exists for a process that has it open or as its working directory: it
// has attributes, is empty, and creating an entry in it fails with ENOENT. The cluster does not
// keep such directories, since they can never hold anything. So the mount answers for those that it
// has removed itself, while the kernel references them.

// remove answers UNLINK and RMDIR.
func (s *Server) remove(ctx context.Context, r *fuse.RemoveRequest) error {
	who, parent, name := s.caller(&r.Header), s.inodeOf(r.Node), []byte(r.Name)
	var a Attr
	if r.Dir {
		var ok bool
		if a, _, ok = s.backend.LookupKnown(who.UID, parent, name); !ok {
			a, _ = s.backend.Lookup(ctx, who, parent, name) // the removal reports any error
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

// markRemoved keeps the attributes of a removed directory, if the kernel references it.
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

// removedAttr returns the attributes of a directory that this mount has removed, if err says that
// the cluster does not know the inode.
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
