package fusefs

import (
	"context"
	"syscall"

	"bazil.org/fuse"

	"dfs/client"
)

// The kernel lets a directory of a mount be mounted elsewhere with other owners (MOUNT_ATTR_IDMAP
// of mount_setattr(2), as container runtimes do) only if the INIT exchange has allowed it
// (allowIDMap).
//
// With that flag no request of the mount names its user, but for whose is to be what it makes. So
// the kernel alone checks permissions, and the mount asks the cluster as root.

// setNewOwner makes whoever a request names the owner of what it has just made on a mapped mount. There is
// no way to do so in one step.
func (s *Server) setNewOwner(ctx context.Context, h *fuse.Header, a Attr) (Attr, error) {
	if !s.idmapped {
		return a, nil
	}
	change := client.AttrChange{UID: &h.Uid, GID: &h.Gid}
	dir, err := s.backend.GetAttr(ctx, s.inodeOf(h.Node))
	if err != nil {
		return a, err
	}
	if dir.Mode&syscall.S_ISGID != 0 {
		change.GID = nil // it has that of the directory
	}
	if a.Mode&(syscall.S_ISUID|syscall.S_ISGID) != 0 {
		change.Mode = new(a.Mode & 0o7777) // or the change of owner would clear both bits
	}
	return s.backend.SetAttr(ctx, client.Caller{}, a.Inode, change)
}
