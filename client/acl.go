package client

import (
	"context"
	"io/fs"
	"slices"

	"dfs/internal/namespace"
	"dfs/internal/permission"
	dfsv1 "dfs/proto/dfs/v1"
)

// ACL is a POSIX access control list, as described in acl(5). The zero value means no ACL. Its
// Entries method returns the entries.
type ACL = permission.ACL

// ACLEntry grants permissions to a user, a group or a class. It has a Tag, an ID and a Perm.
type ACLEntry = permission.ACLEntry

// ACLPerm is a sum of permission bits: 4 to read, 2 to write, and 1 to execute or search.
type ACLPerm = permission.Access

// ACLTag says to whom an ACLEntry applies.
type ACLTag = permission.ACLTag

// The tags, with the values of linux/posix_acl.h.
const (
	ACLOwner      ACLTag = 0x01
	ACLUser       ACLTag = 0x02 // the user with the entry's ID
	ACLOwnerGroup ACLTag = 0x04
	ACLGroup      ACLTag = 0x08 // the group with the entry's ID
	ACLMask       ACLTag = 0x10 // upper limit for ACLUser, ACLOwnerGroup and ACLGroup
	ACLOther      ACLTag = 0x20
)

// MaxACLEntries is the maximum number of entries in an ACL.
const MaxACLEntries = 32

// ACLEntries returns the inode's effective access ACL: its own, or the three entries that
// correspond to its permission bits.
func (a *Attr) ACLEntries() []ACLEntry {
	if a.ACL != "" {
		return a.ACL.Entries()
	}
	bits := func(shift int) ACLPerm { return ACLPerm(a.Mode & fs.ModePerm >> shift & 7) }
	return []ACLEntry{{Tag: ACLOwner, Perm: bits(6)}, {Tag: ACLOwnerGroup, Perm: bits(3)}, {Tag: ACLOther, Perm: bits(0)}}
}

// SetACL sets the access ACL of path, and with it the permission bits. Only the owner and root may
// call it. The entries may be in any order, and must include one each for ACLOwner, ACLOwnerGroup
// and ACLOther. If they name a user or group but have no mask, SetACL adds a mask that restricts
// nothing. An empty list removes the ACL and keeps the permission bits. More than MaxACLEntries
// entries give ErrTooBig.
func (c *Client) SetACL(ctx context.Context, path string, entries []ACLEntry) error {
	return c.setACL(ctx, path, permission.AccessACLName, entries)
}

// SetDefaultACL is SetACL for a directory's default ACL, which new entries inherit. In such a
// directory it replaces the umask.
func (c *Client) SetDefaultACL(ctx context.Context, path string, entries []ACLEntry) error {
	return c.setACL(ctx, path, permission.DefaultACLName, entries)
}

// SetACL is Client.SetACL for an open file, which need not have a name.
func (f *File) SetACL(ctx context.Context, entries []ACLEntry) error {
	if err := f.use("setacl"); err != nil {
		return err
	}
	acl, err := newACL(entries)
	if err == nil {
		req := &dfsv1.SetXattrRequest{Ref: f.ref(), Name: []byte(permission.AccessACLName), Value: []byte(acl)}
		err = mutate(ctx, f.c, dfsv1.MasterClient.SetXattr, req, &req.Header)
	}
	return pathErr("setacl", f.name, err)
}

// SetGroup changes the group of an open file, which need not have a name. Root may choose any
// group, and the owner any group that the owner belongs to.
func (f *File) SetGroup(ctx context.Context, gid uint32) error {
	if err := f.use("chown"); err != nil {
		return err
	}
	req := &dfsv1.SetAttrRequest{Ref: f.ref(), Gid: &gid}
	return pathErr("chown", f.name, mutate(ctx, f.c, dfsv1.MasterClient.SetAttr, req, &req.Header))
}

func (c *Client) setACL(ctx context.Context, path, name string, entries []ACLEntry) error {
	acl, err := newACL(entries)
	if err == nil {
		err = stripPath(c.Setxattr(ctx, path, name, []byte(acl), XattrSet))
	}
	return pathErr("setacl", path, err)
}

// newACL builds an ACL from entries, adding a mask if they need one.
func newACL(entries []ACLEntry) (ACL, error) {
	mask, needsMask := ACLEntry{Tag: ACLMask}, false
	for _, e := range entries {
		if e.Named() || e.Tag == ACLOwnerGroup {
			mask.Perm, needsMask = mask.Perm|e.Perm, needsMask || e.Tag != ACLOwnerGroup
		}
	}
	if needsMask && !slices.ContainsFunc(entries, func(e ACLEntry) bool { return e.Tag == ACLMask }) {
		entries = append(slices.Clip(entries), mask)
	}
	return permission.NewACL(entries)
}

// Flags are the chattr(1) flags of a regular file or directory.
type Flags = namespace.Flags

// The flags, with the values of linux/fs.h. Immutable and AppendOnly also apply to root, and only
// root may set or clear them.
const (
	Immutable  Flags = 0x10 // the inode, its names and its entries cannot change
	AppendOnly Flags = 0x20 // as Immutable, but allows O_APPEND opens and new entries
	NoDump     Flags = 0x40 // backup programs should skip it
	NoAtime    Flags = 0x80 // reading does not change its access time
)

// SetFlags replaces the flags of path.
func (c *Client) SetFlags(ctx context.Context, path string, flags Flags) error {
	return c.setAttr(ctx, "chattr", path, false, func(r *dfsv1.SetAttrRequest) { r.Flags = new(uint32(flags)) })
}

// CheckAccess returns ErrPermission unless the mode and the ACL grant a user the wanted access. It
// asks no master and ignores capabilities. Pass the identity that Client.CountsAs returns.
func (a *Attr) CheckAccess(who Caller, want ACLPerm) error {
	return namespace.Check(permission.Caller{UID: who.UID, GID: who.GID, Groups: who.Groups}, a.Inode, permissionsOf(a), want)
}

// permissionsOf returns the fields of an inode on which access depends.
func permissionsOf(a *Attr) *namespace.Inode {
	return &namespace.Inode{Mode: namespace.StatMode(a.Mode), UID: a.UID, GID: a.GID, ACL: a.ACL, Flags: a.Flags}
}
