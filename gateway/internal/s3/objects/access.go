package objects

import (
	"cmp"
	"context"
	"fmt"
	"io/fs"
	"slices"
	"strings"

	"dfs/client"
	"dfs/gateway/internal/frontend"
	"dfs/internal/permission"
)

// Access is a canned ACL of S3. The zero value asks for nothing.
type Access string

// The canned ACLs that permissions can express.
const (
	Private    Access = "private"     // only the owner has access
	PublicRead Access = "public-read" // others may read too
	// PrivateIfCopied is for a multipart upload. It means Private if one of the parts is a copy.
	PrivateIfCopied Access = "private-if-copied"
)

const (
	read   = permission.Read
	write  = permission.Write
	search = permission.Exec
)

// othersMay checks the permissions of "others". The master's check is not enough for an anonymous
// request, because the user nobody owns the files of squashed users.
func othersMay(a *client.Attr, want client.ACLPerm) bool { return client.ACLPerm(a.Mode)&want == want }

// newGroup returns the group of a file that a user creates in a directory.
func newGroup(dir *client.FileInfo, who client.Caller) uint32 {
	if dir.Mode()&fs.ModeSetgid != 0 {
		return dir.Attr.GID
	}
	return who.GID
}

// isAsNew reports whether a directory has the owner and the permissions that the user's PUT would
// give it.
func isAsNew(a *client.Attr, parent *client.FileInfo, who client.Caller) bool {
	inherited, mode := parent.Attr.DefaultACL, frontend.DefaultModes(0o777).In(parent)
	var acl client.ACL
	if inherited != "" {
		if mode = fs.FileMode(inherited.Mode()); inherited.Extended() {
			acl = inherited
		}
	}
	return a.UID == who.UID && a.GID == newGroup(parent, who) && a.Mode == fs.ModeDir|parent.Mode()&fs.ModeSetgid|mode &&
		a.ACL == acl && a.DefaultACL == inherited && a.Flags == 0
}

// readers lists the users and groups that may read some data, as in "u1000 g1500". It is empty if
// everybody may.
type readers string

func onlyUser(uid uint32) readers { return readers(fmt.Sprint("u", uid)) }

// readerName returns the name in readers of those to whom an entry of a file's ACL applies.
func readerName(e client.ACLEntry, a *client.Attr) string {
	switch e.Tag {
	case client.ACLUser:
		return fmt.Sprint("u", e.ID)
	case client.ACLGroup:
		return fmt.Sprint("g", e.ID)
	case client.ACLOwnerGroup:
		return fmt.Sprint("g", a.GID)
	}
	return "others"
}

// and returns those who are on both lists.
func (r readers) and(other readers) readers {
	if r == "" || other == "" {
		return r + other
	}
	both := slices.DeleteFunc(strings.Fields(string(r)), func(name string) bool { return !other.has(name) })
	return readers(cmp.Or(strings.Join(both, " "), "none"))
}

func (r readers) has(name string) bool {
	return r == "" || slices.Contains(strings.Fields(string(r)), name)
}

// whoMay returns those who certainly have a permission on an inode.
func whoMay(a *client.Attr, perm client.ACLPerm) readers {
	names, everybody, userDenied := []string{string(onlyUser(a.UID))}, true, false
	for _, e := range frontend.EffectiveACL(a)[1:] { // The users come before the groups.
		switch {
		case e.Perm&perm == 0:
			everybody, userDenied = false, userDenied || e.Tag == client.ACLUser
		case e.Tag == client.ACLUser, e.Tag != client.ACLOther && !userDenied: // The denied user may be in any group.
			names = append(names, readerName(e, a))
		}
	}
	if everybody {
		return ""
	}
	return readers(strings.Join(names, " "))
}

// grantToAll gives a permission to others. The groups get it too, because their members do not
// count as others.
func grantToAll(entries []client.ACLEntry, perm client.ACLPerm) {
	for i, e := range entries {
		if e.Tag != client.ACLOwner && e.Tag != client.ACLUser {
			entries[i].Perm |= perm
		}
	}
}

// applyAccess lets everybody read a draft's file if its writer has asked for that. Otherwise it
// takes all permissions from those whom the draft's limit leaves out.
func (d *draft) applyAccess(ctx context.Context) error {
	info, err := d.file.Info(ctx)
	if err != nil {
		return err
	}
	entries := info.Attr.ACLEntries()
	if d.access == PublicRead {
		grantToAll(entries, read)
		return d.file.SetACL(ctx, entries)
	}
	for i, e := range entries {
		if e.Tag != client.ACLOwner && e.Tag != client.ACLMask && !d.limit.has(readerName(e, &info.Attr)) {
			entries[i].Perm = 0
		}
	}
	return d.file.SetACL(ctx, entries)
}

// Permissions returns the owner and the effective ACL of an object, or of the bucket if key is
// empty. An object in a bucket that only its owner can enter has just the owner's entry.
func (b Bucket) Permissions(ctx context.Context, key string) (*client.Attr, []client.ACLEntry, error) {
	top, err := b.enter(ctx)
	if err != nil {
		return nil, nil, err
	} else if key == "" {
		return &top.Attr, frontend.EffectiveACL(&top.Attr), nil
	}
	c, err := b.Open(ctx, key)
	if err != nil {
		return nil, nil, err
	}
	defer c.Close(ctx)
	entries := frontend.EffectiveACL(&c.attr)
	if top.Mode()&0o011 == 0 {
		entries = entries[:1]
	}
	return &c.attr, entries, nil
}

// SetAccess applies a canned ACL to an object, or to the bucket if key is empty. Only the owner and
// root may. It follows no link below the bucket, because another user may have made that link.
func (b Bucket) SetAccess(ctx context.Context, key string, access Access) error {
	if key != "" {
		if err := CheckKey(key); err != nil {
			return err
		}
	}
	r, err := b.routeTo(ctx, key[:strings.LastIndexByte(key, '/')+1])
	var info *client.FileInfo
	if err == nil {
		ctx = r.pin(ctx)
		info, err = b.lstat(ctx, b.path(key))
	}
	switch {
	case isAbsent(err):
		return errNoSuchKey()
	case err != nil:
		return err
	case info.Type() == fs.ModeSymlink:
		return errThroughLink(key)
	case key != "" && !isDirKey(key) && !info.Mode().IsRegular():
		return errNoSuchKey()
	}
	entries := info.Attr.ACLEntries()
	switch {
	case access == Private:
		entries = []client.ACLEntry{entries[0], {Tag: client.ACLOwnerGroup}, {Tag: client.ACLOther}}
	case info.IsDir():
		grantToAll(entries, read|search)
	default:
		grantToAll(entries, read)
	}
	return briefly(ctx, func(ctx context.Context) error { return b.FS.SetACL(ctx, b.path(key), entries) })
}
