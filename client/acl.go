package client

import (
	"cmp"
	"context"
	"io/fs"
	"slices"

	"dfs/internal/namespace"
	dfsv1 "dfs/proto/dfs/v1"
)

// ACL is a POSIX access control list, as acl(5) describes it; the zero value is none. Its method
// Entries returns what it says.
type ACL = namespace.ACL

// ACLEntry gives somebody permissions: it has a Tag, an ID and a Perm.
type ACLEntry = namespace.ACLEntry

// ACLPerm is 4 to read, 2 to write and 1 to execute or search, added up.
type ACLPerm = namespace.Access

// Whom an ACLEntry is for.
const (
	ACLOwner      = namespace.ACLOwner
	ACLUser       = namespace.ACLUser // with that ID
	ACLOwnerGroup = namespace.ACLOwnerGroup
	ACLGroup      = namespace.ACLGroup // with that ID
	ACLMask       = namespace.ACLMask  // the most that ACLUser, ACLOwnerGroup and ACLGroup give
	ACLOther      = namespace.ACLOther
)

// MaxACLEntries is how many entries an ACL may have.
const MaxACLEntries = namespace.MaxACLEntries

// ACLEntries returns what decides who may use an inode: its ACL, or the three entries that its
// permission bits stand for.
func (a *Attr) ACLEntries() []ACLEntry {
	if a.ACL != "" {
		return a.ACL.Entries()
	}
	bits := func(shift int) ACLPerm { return ACLPerm(a.Mode & fs.ModePerm >> shift & 7) }
	return []ACLEntry{{Tag: ACLOwner, Perm: bits(6)}, {Tag: ACLOwnerGroup, Perm: bits(3)}, {Tag: ACLOther, Perm: bits(0)}}
}

// SetACL sets who may use what a path leads to, and with it the permission bits; the owner and root
// may. The entries, in any order, have one each for ACLOwner, ACLOwnerGroup and ACLOther. If they
// name anybody and have no mask, they get one that takes nothing away. Without entries the ACL
// goes, and the bits stay. ErrTooBig: there are more than MaxACLEntries.
func (c *Client) SetACL(ctx context.Context, path string, entries []ACLEntry) error {
	return c.setACL(ctx, path, namespace.AccessACLName, entries)
}

// SetDefaultACL is SetACL for the ACL that a directory hands on to what is made in it. There it
// takes the place of the umask.
func (c *Client) SetDefaultACL(ctx context.Context, path string, entries []ACLEntry) error {
	return c.setACL(ctx, path, namespace.DefaultACLName, entries)
}

// SetACL is Client.SetACL for an open file, which need not have a name.
func (f *File) SetACL(ctx context.Context, entries []ACLEntry) error {
	if err := f.use("setacl"); err != nil {
		return err
	}
	acl, err := f.c.newACL(ctx, entries)
	if err == nil {
		req := &dfsv1.SetXattrRequest{Ref: f.ref(), Name: []byte(namespace.AccessACLName), Value: []byte(acl)}
		err = mutate(ctx, f.c, dfsv1.MasterClient.SetXattr, req, &req.Header)
	}
	return pathErr("setacl", f.name, err)
}

// SetGroup gives an open file, which need not have a name, to a group. Its owner may, for a group
// that the owner is in, and root.
func (f *File) SetGroup(ctx context.Context, gid uint32) error {
	if err := f.use("chown"); err != nil {
		return err
	}
	req := &dfsv1.SetAttrRequest{Ref: f.ref(), Gid: &gid}
	return pathErr("chown", f.name, mutate(ctx, f.c, dfsv1.MasterClient.SetAttr, req, &req.Header))
}

func (c *Client) setACL(ctx context.Context, path, name string, entries []ACLEntry) error {
	acl, err := c.newACL(ctx, entries)
	if err == nil {
		err = stripPath(c.Setxattr(ctx, path, name, []byte(acl), XattrSet))
	}
	return pathErr("setacl", path, err)
}

// newACL returns the ACL of some entries, with a mask if they need one.
func (c *Client) newACL(ctx context.Context, entries []ACLEntry) (ACL, error) {
	mask, needsMask := ACLEntry{Tag: ACLMask}, false
	for _, e := range entries {
		if e.Named() || e.Tag == ACLOwnerGroup {
			mask.Perm, needsMask = mask.Perm|e.Perm, needsMask || e.Tag != ACLOwnerGroup
		}
	}
	if needsMask && !slices.ContainsFunc(entries, func(e ACLEntry) bool { return e.Tag == ACLMask }) {
		entries = append(slices.Clip(entries), mask)
	}
	acl, err := namespace.NewACL(entries)
	return acl, cmp.Or(err, c.requireLevel(ctx, "ACLs"))
}

// Flags are those of chattr(1) that regular files and directories have.
type Flags = namespace.Flags

// The flags. The first two bind root, too, who alone sets and clears them.
const (
	Immutable  = namespace.Immutable  // nothing of it changes, nor its names, nor the names in it
	AppendOnly = namespace.AppendOnly // the same, but a file opens with O_APPEND, and a directory gets new names
	NoDump     = namespace.NoDump     // for programs that make backups
	NoAtime    = namespace.NoAtime    // reading does not change its access time
)

// SetFlags sets the flags of what a path leads to, in place of those that it has.
func (c *Client) SetFlags(ctx context.Context, path string, flags Flags) error {
	if err := c.requireLevel(ctx, "flags"); err != nil {
		return pathErr("chattr", path, err)
	}
	return c.setAttr(ctx, "chattr", path, false, func(r *dfsv1.SetAttrRequest) { r.Flags = new(uint32(flags)) })
}
