package fusefs

import (
	"context"
	"errors"
	"slices"
	"syscall"

	"bazil.org/fuse"
	"golang.org/x/sys/unix"

	"dfs/client"
	"dfs/internal/dfs"
	"dfs/internal/dfserr"
)

// A process without CAP_FSETID that changes a file's content clears its setuid and setgid bits. The
// kernel leaves that to the mount (FUSE_HANDLE_KILLPRIV_V2), and marks such requests with these
// flags. FALLOCATE has no such flag.
const (
	writeKillPriv   fuse.WriteFlags   = 1 << 2  // FUSE_WRITE_KILL_SUIDGID
	setattrKillPriv fuse.SetattrValid = 1 << 11 // FATTR_KILL_SUIDGID
)

// killPriv clears the bits for such a request.
func (s *Server) killPriv(ctx context.Context, h *fuse.Header, inode dfs.InodeID) error {
	a, err := s.backend.GetAttr(ctx, inode)
	if err != nil || !s.losesPriv(h, &a) {
		return err
	}
	return s.backend.DropPrivileges(ctx, s.caller(h), inode)
}

// losesPriv reports whether a file has a bit to clear. Setgid without group execution stays for
// members of the group, and on a mapped mount, whose requests do not show their groups.
func (s *Server) losesPriv(h *fuse.Header, a *Attr) bool {
	switch {
	case a.Mode&syscall.S_ISUID != 0:
		return true
	case a.Mode&syscall.S_ISGID == 0:
		return false
	case a.Mode&syscall.S_IXGRP != 0:
		return true
	}
	return !s.opts.idmapped && h.Gid != a.GID && !slices.Contains(s.caller(h).Groups, a.GID)
}

// keepsPriv reports whether the requesting process has CAP_FSETID. If /proc does not show that, it
// assumes that only root has it.
func (s *Server) keepsPriv(h *fuse.Header) bool {
	if c := s.processes.Capabilities(h.Pid, h.Uid, h.Gid); c != nil {
		return c.Set&(1<<unix.CAP_FSETID) != 0 && slices.Equal(c.Users, client.AllIDs())
	}
	return h.Uid == 0 && !s.opts.idmapped
}

// killCapabilities removes a file's capabilities before the first write through a handle with
// FOPEN_DIRECT_IO. The kernel does that only for other handles, and the master only when the file
// is flushed. Checking before every write would cost one RPC each.
func (s *Server) killCapabilities(ctx context.Context, r *fuse.Header, h *fileHandle) error {
	const name = "security.capability"
	who := s.caller(r)
	_, err := s.backend.GetXattr(ctx, who, h.inode, name)
	if err == nil {
		err = s.backend.RemoveXattr(ctx, who, h.inode, name)
	}
	if err != nil && !errors.Is(err, dfserr.ErrNoAttr) {
		return err
	}
	h.hadXattrs.Store(false)
	return nil
}
