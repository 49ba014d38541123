package fusefs

import (
	"context"
	"syscall"

	"bazil.org/fuse"

	"dfs/client"
)

// The kernel allows an idmapped mount of a directory (MOUNT_ATTR_IDMAP of mount_setattr(2), as
// container runtimes use it) only if INIT has negotiated allowIDMap.
//
// With that flag, requests carry no user, except for the owner of an inode that they create. So
// only the kernel checks permissions, and the mount calls the cluster as root.

// setNewOwner gives an inode that was just created on an idmapped mount to the user in the request.
// The backend cannot do both in one step.
func (s *Server) setNewOwner(ctx context.Context, h *fuse.Header, a Attr) (Attr, error) {
	if !s.opts.idmapped {
		return a, nil
	}
	change := client.AttrChange{UID: &h.Uid, GID: &h.Gid}
	dir, err := s.backend.GetAttr(ctx, s.inodeOf(h.Node))
	if err != nil {
		return a, err
	}
	if dir.Mode&syscall.S_ISGID != 0 {
		change.GID = nil // it has inherited the directory's group
	}
	if a.Mode&(syscall.S_ISUID|syscall.S_ISGID) != 0 {
		change.Mode = new(a.Mode & 0o7777) // or the change of owner would clear both bits
	}
	return s.backend.SetAttr(ctx, client.Caller{}, a.Inode, change)
}
