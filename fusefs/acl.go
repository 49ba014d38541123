package fusefs

import (
	"context"
	"slices"

	"bazil.org/fuse"

	"dfs/client"
	"dfs/internal/dfs"
	"dfs/internal/dfserr"
	"dfs/internal/namespace"
)

// POSIX ACLs are two extended attributes to the kernel. It goes by them only if the mount has said
// so at its start, and then asks for them at nearly every call of a user other than the owner. A
// mount that has not said so knows none, as a disk with noacl; the master goes by them all the
// same.

// hiddenACL reports whether a directory is known to have an ACL that the kernel does not go by.
// Then it has to ask for each name in it, so that the mount can.
func (s *Server) hiddenACL(dir dfs.InodeID) bool {
	if s.acl {
		return false
	}
	a, _ := s.backend.Known(dir)
	return a.ACL != ""
}

// mayRun returns ErrPermission if an ACL that the kernel does not go by forbids running a program.
func (s *Server) mayRun(h *fuse.Header, a *Attr) error {
	if s.acl || a.ACL == "" {
		return nil
	}
	who := s.caller(h)
	n := namespace.Inode{Mode: a.Mode, UID: a.UID, GID: a.GID, ACL: a.ACL}
	return namespace.Check(namespace.Caller{UID: who.UID, GID: who.GID, Groups: who.Groups}, a.Inode, &n, namespace.Exec)
}

// getACL answers GETXATTR for one.
func (s *Server) getACL(ctx context.Context, r *fuse.GetxattrRequest) error {
	if !s.acl {
		return dfserr.ErrUnsupported
	}
	ask := func(ctx context.Context) (Attr, error) { return s.backend.GetAttr(ctx, s.inodeOf(r.Node)) }
	var a Attr
	var err error
	if r.Node == fuse.RootID { // df and umount do not wait
		a, err = orLastKnown(ctx, s, &s.lastKnown.root, ask)
	} else {
		a, err = ask(ctx)
	}
	if removed, ok := s.attrs.removedAttr(err, s.inodeOf(r.Node)); ok {
		a, err = removed, nil
	}
	if err != nil {
		return err
	}
	if r.Name == namespace.DefaultACLName {
		a.ACL = a.DefaultACL
	}
	if a.ACL == "" {
		return dfserr.ErrNoAttr
	}
	return s.sendXattr(&r.Header, r.Size, []byte(a.ACL))
}

// setACL sets one, or with an empty value removes it. Programs that copy files do both for each,
// to no other effect than that of chmod: that is made as such, and so behind where it can be.
func (s *Server) setACL(ctx context.Context, h *fuse.Header, name string, value []byte) error {
	acl, err := namespace.ParseACL(value)
	if err != nil {
		return err
	}
	if !s.acl {
		if acl.Extended() {
			s.aclHint.Do(func() { s.log.Warn("a program cannot set an ACL, because the mount has the option noacl") })
		}
		return dfserr.ErrUnsupported
	}
	who, inode := s.caller(h), s.inodeOf(h.Node)
	a, err := s.backend.GetAttr(ctx, inode)
	switch plain := a.ACL == "" && a.DefaultACL == "" && a.Flags == 0; {
	case err != nil, plain && acl == "":
	case plain && name == namespace.AccessACLName && !acl.Extended():
		_, err = s.backend.SetAttr(ctx, who, inode, client.AttrChange{Mode: new(a.Mode&0o7000 | acl.Mode())})
	default:
		err = s.backend.SetXattr(ctx, who, inode, name, []byte(acl), false, false)
	}
	return err
}

// listable returns those names of extended attributes that programs can read.
func (s *Server) listable(names []string) []string {
	return slices.DeleteFunc(names, func(name string) bool { return !s.acl && namespace.IsACLName(name) })
}
