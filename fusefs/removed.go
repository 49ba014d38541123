package fusefs

import (
	"context"
	"errors"

	"bazil.org/fuse"

	"dfs/fusefs/internal/kcache"
	"dfs/fusefs/internal/wire"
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
	if err := s.mayUnlink(ctx, &r.Header, kcache.Location{Parent: r.Node, Name: r.Name}); err != nil {
		return err
	}
	removed := s.lossEndingWith(ctx, &r.Header, r.Node, r.Name)
	if err := s.backend.Remove(ctx, who, parent, name, r.Dir); err != nil {
		s.invalidateIfAborted(ctx, kcache.Location{Parent: r.Node, Name: r.Name})
		return err
	}
	s.losses.forget(removed)
	if a.Inode != 0 {
		s.attrs.MarkRemoved(wire.Attr(a))
	}
	s.sendBytes(r, nil)
	return nil
}

// removedAttr returns the attributes of a directory that this mount has removed, if err says that
// the cluster does not know the inode.
func (s *Server) removedAttr(err error, inode dfs.InodeID) (Attr, bool) {
	if !errors.Is(err, dfserr.ErrStaleInode) {
		return Attr{}, false
	}
	a, ok := s.attrs.RemovedAttr(inode)
	return Attr(a), ok
}
