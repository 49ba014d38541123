package fusefs

import (
	"context"
	"slices"
	"strings"

	"bazil.org/fuse"

	"dfs/client"
	"dfs/internal/dfs"
	"dfs/internal/dfserr"
	"dfs/internal/namespace"
	"dfs/internal/permission"
)

// The kernel passes POSIX ACLs as two extended attributes. It enforces them only if the mount has
// negotiated that in INIT, and then requests them on nearly every call by a user other than the
// owner. Without that, the mount shows no ACLs, like a disk mounted with noacl, but the master
// still enforces them.

// hiddenACL reports whether a directory is known to have an ACL that the kernel does not enforce.
// The kernel must then look up every name in it, so that the mount can have the ACL checked.
func (s *Server) hiddenACL(dir dfs.InodeID) bool {
	if s.opts.acl {
		return false
	}
	a, _ := s.backend.Known(dir)
	return a.ACL != ""
}

// mayRun returns ErrPermission if an ACL that the kernel does not enforce forbids executing a file.
func (s *Server) mayRun(h *fuse.Header, a *Attr) error {
	if s.opts.acl || a.ACL == "" {
		return nil
	}
	who := s.caller(h)
	n := namespace.Inode{Mode: a.Mode, UID: a.UID, GID: a.GID, ACL: a.ACL}
	return namespace.Check(permission.Caller{UID: who.UID, GID: who.GID, Groups: who.Groups}, a.Inode, &n, permission.Exec)
}

// getACL answers GETXATTR for an ACL.
func (s *Server) getACL(ctx context.Context, r *fuse.GetxattrRequest) error {
	if !s.opts.acl {
		return dfserr.ErrUnsupported
	}
	ask := func(ctx context.Context) (Attr, error) { return s.backend.GetAttr(ctx, s.inodeOf(r.Node)) }
	var a Attr
	var err error
	if r.Node == fuse.RootID { // df and umount must not block
		a, err = s.orLastKnown(ctx, &s.lastKnown.root, ask)
	} else {
		a, err = ask(ctx)
	}
	if removed, ok := s.removedAttr(err, s.inodeOf(r.Node)); ok {
		a, err = removed, nil
	}
	if err != nil {
		return err
	}
	if r.Name == permission.DefaultACLName {
		a.ACL = a.DefaultACL
	}
	if a.ACL == "" {
		return dfserr.ErrNoAttr
	}
	return s.sendXattr(&r.Header, r.Size, []byte(a.ACL))
}

// setACL sets an ACL, or removes it if the value is empty. Programs that copy files do both for
// every file, usually with no more effect than a chmod. setACL then performs a chmod, which can use
// write-back.
func (s *Server) setACL(ctx context.Context, h *fuse.Header, name string, value []byte) error {
	acl, err := permission.ParseACL(value)
	if err != nil {
		return err
	}
	if !s.opts.acl {
		if acl.Extended() {
			s.aclHint.Do(func() { s.log.Warn("refused to set an ACL because the mount has the noacl option") })
		}
		return dfserr.ErrUnsupported
	}
	who, inode := s.caller(h), s.inodeOf(h.Node)
	a, err := s.backend.GetAttr(ctx, inode)
	switch plain := a.ACL == "" && a.DefaultACL == "" && a.Flags == 0; {
	case err != nil, plain && acl == "":
	case plain && name == permission.AccessACLName && !acl.Extended():
		_, err = s.backend.SetAttr(ctx, who, inode, client.AttrChange{Mode: new(a.Mode&0o7000 | acl.Mode())})
	default:
		err = s.backend.SetXattr(ctx, who, inode, name, []byte(acl), false, false)
	}
	return err
}

// listable removes the extended attributes that programs cannot read, or should not copy, from a
// list of names.
func (s *Server) listable(names []string) []string {
	return slices.DeleteFunc(names, func(name string) bool {
		return !s.opts.acl && permission.IsACLName(name) || strings.HasPrefix(name, namespace.HoldPrefix)
	})
}
