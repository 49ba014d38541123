package frontend

import (
	"cmp"
	"context"
	"errors"
	"io/fs"
	"slices"

	"dfs/client"
	"dfs/internal/dfs"
)

// Modes are the permission bits of a new file or directory, with and without the umask.
type Modes struct{ Masked, Unmasked fs.FileMode }

// DefaultModes applies the usual umask, 022, to the given bits.
func DefaultModes(all fs.FileMode) Modes { return Modes{all &^ 0o022, all} }

// In returns the bits that apply in a directory. A default ACL takes the place of the umask.
func (m Modes) In(dir *client.FileInfo) fs.FileMode {
	if dir.Attr.DefaultACL != "" {
		return m.Unmasked
	}
	return m.Masked
}

// Draft is a new file that gets its name only when it is complete and durable. A front end sets the
// fields and then calls Existing, Begin, Principal.Receive and Publish. It is not safe for
// concurrent use.
type Draft struct {
	FS     *client.Client
	Path   string
	Modes  Modes
	Layout client.CreateOptions
	// Replace lets the draft replace an existing file. KeepPermissions gives it that file's group,
	// mode and ACL.
	Replace, KeepPermissions bool
	// If must hold at the moment when the file gets its name.
	If Conditions

	dirPath string
	dir     *client.FileInfo // nil before Begin
	file    *client.File
}

// inDir returns a context in which Path resolves in the directory that was passed to Begin.
func (d *Draft) inDir(ctx context.Context) context.Context {
	if d.dir == nil {
		return ctx
	}
	return client.Below(ctx, d.dirPath, d.dir.Dir())
}

// Existing returns the file that the draft will replace, or nil if there is none. It returns
// ErrIsDir if Path is a directory, and ErrExist if a file exists and Replace is false. It also
// evaluates If, so that the front end can refuse a request before it reads the body.
func (d *Draft) Existing(ctx context.Context) (*client.FileInfo, error) {
	old, err := d.FS.Peek(d.inDir(ctx), d.Path, true)
	if err != nil && !errors.Is(err, client.ErrNotExist) {
		return nil, err
	}
	if err := cmp.Or(d.If.allowChange(old), d.mayReplace(old)); err != nil {
		return nil, err
	}
	return old, nil
}

func (d *Draft) mayReplace(old *client.FileInfo) error {
	switch {
	case old == nil:
		return nil
	case old.IsDir():
		return client.ErrIsDir
	case !d.Replace:
		return client.ErrExist
	}
	return nil
}

// Begin creates the file without a name; the caller closes it. dir describes the parent of Path.
// The file inherits attributes from dir, so it is published only there, even if the path later
// resolves to another directory.
func (d *Draft) Begin(ctx context.Context, dir *client.FileInfo) (_ *client.File, err error) {
	if d.dirPath, _, err = dfs.SplitDirBase(d.Path); err != nil {
		return nil, err
	}
	d.dir = dir
	d.file, err = d.FS.CreateUnnamedFile(d.inDir(ctx), d.dirPath, d.Modes.In(dir), d.Layout)
	return d.file, err
}

// Publish gives the file its name. It returns the errors of Existing, Conditions.Commit and
// Client.Commit. ctx should not come from WithMasterTimeout: a finished upload is worth a longer
// wait.
func (d *Draft) Publish(ctx context.Context) error {
	if d.If.Any() {
		return d.If.Commit(d.inDir(ctx), d.FS, d.Path, func(b *client.Batch, old *client.FileInfo) error {
			b.Publish(d.file, d.Path)
			if err := d.mayReplace(old); err != nil || !d.KeepPermissions {
				return err
			}
			return CopyPermissions(ctx, d.file, old)
		})
	}
	var b client.Batch
	if !d.Replace {
		b.If(client.Absent(d.Path))
	} else if d.KeepPermissions {
		old, err := d.Existing(ctx)
		if err = cmp.Or(err, CopyPermissions(ctx, d.file, old)); err != nil {
			return err
		}
	}
	b.Publish(d.file, d.Path)
	err := d.FS.Commit(d.inDir(ctx), &b)
	if errors.Is(err, client.ErrConflict) {
		return client.ErrExist
	}
	return err
}

// CopyPermissions gives a file the group, mode and ACL of the file that it replaces, if any. If
// that file has another owner, an ACL entry keeps the owner's access.
func CopyPermissions(ctx context.Context, f *client.File, old *client.FileInfo) error {
	if old == nil || old.Mode()&fs.ModeSymlink != 0 {
		return nil
	}
	entries := old.Attr.ACLEntries()
	if err := f.SetGroup(ctx, old.Attr.GID); errors.Is(err, fs.ErrPermission) {
		restrictForNewGroup(entries)
	} else if err != nil {
		return err
	}
	info, err := f.Info(ctx)
	if err != nil {
		return err
	}
	if info.Attr.UID != old.Attr.UID && old.Attr.UID != 0 {
		entries = withFormerOwner(entries, old.Attr.UID, info.Attr.UID)
	}
	return f.SetACL(ctx, entries)
}

// EffectiveACL returns the entries of an inode's ACL in order, with the mask applied and left out.
func EffectiveACL(a *client.Attr) []client.ACLEntry { return withoutMask(a.ACLEntries()) }

func withoutMask(entries []client.ACLEntry) []client.ACLEntry {
	mask := len(entries) - 2
	if entries[mask].Tag != client.ACLMask {
		return entries
	}
	for i := 1; i < mask; i++ {
		entries[i].Perm &= entries[mask].Perm
	}
	return slices.Delete(entries, mask, mask+1)
}

// withFormerOwner returns the ACL for a file that passes from one owner to another. It has no mask,
// because the old one might limit the former owner, and a wider one would give others more.
func withFormerOwner(entries []client.ACLEntry, former, owner uint32) []client.ACLEntry {
	had := entries[0].Perm
	if !slices.ContainsFunc(entries, func(e client.ACLEntry) bool { return e.Perm&had != had }) {
		return entries
	}
	with := slices.DeleteFunc(withoutMask(slices.Clone(entries)), func(e client.ACLEntry) bool {
		return e.Tag == client.ACLUser && (e.ID == former || e.ID == owner)
	})
	if len(with)+2 > client.MaxACLEntries {
		return entries
	}
	return append(with, client.ACLEntry{Tag: client.ACLUser, ID: former, Perm: had})
}

// restrictForNewGroup narrows the ACL of a file whose group changes. Any user may be in the new
// group, and members of the old group become "other", so both entries get only the permissions that
// all groups and "other" had in common.
func restrictForNewGroup(entries []client.ACLEntry) {
	least := client.ACLPerm(7)
	for _, e := range entries {
		if e.Tag != client.ACLOwner && e.Tag != client.ACLUser {
			least &= e.Perm
		}
	}
	for i, e := range entries {
		if e.Tag == client.ACLOwnerGroup || e.Tag == client.ACLOther {
			entries[i].Perm = least
		}
	}
}
