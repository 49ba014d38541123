package door

import (
	"cmp"
	"context"
	"errors"
	"io/fs"

	"dfs/client"
	"dfs/internal/dfs"
)

// Modes are the permission bits of something new, with and without the umask.
type Modes struct{ Masked, Unmasked fs.FileMode }

// DefaultModes returns what the usual umask makes of some bits.
func DefaultModes(all fs.FileMode) Modes { return Modes{all &^ 0o022, all} }

// In returns the bits that count in a directory: a default ACL takes the place of the umask.
func (m Modes) In(dir *client.FileInfo) fs.FileMode {
	if dir.Attr.DefaultACL != "" {
		return m.Unmasked
	}
	return m.Masked
}

// Draft is a file that gets its name when it is whole and on stable storage. A door fills in the
// fields, and calls InTheWay, Begin, Visit.Receive and Publish. One goroutine uses it at a time.
type Draft struct {
	FS     *client.Client
	Path   string
	Modes  Modes
	Layout client.CreateOptions
	// Replace lets it take the place of a file, and KeepRights gives it the group, bits and ACL of
	// that one.
	Replace, KeepPermissions bool
	// If must hold at the moment when the file gets its name.
	If Conditions

	dirPath string
	dir     *client.FileInfo // nil before Begin
	file    *client.File
}

// inDir returns a context under which Path lies in the directory of Begin.
func (d *Draft) inDir(ctx context.Context) context.Context {
	if d.dir == nil {
		return ctx
	}
	return client.Below(ctx, d.dirPath, d.dir.Dir())
}

// Existing returns the file that has the name and is to be replaced; nil: there is none. ErrIsDir:
// a directory has it. ErrExist: a file has it, and is to stay. It also evaluates If, so that the
// door can refuse a request before it reads the body.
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

// Begin makes the file, without a name; the caller closes it. dir describes the directory of Path.
// The file inherits from that one, and so goes into no other, whatever the path leads to later.
func (d *Draft) Begin(ctx context.Context, dir *client.FileInfo) (_ *client.File, err error) {
	if d.dirPath, _, err = dfs.SplitDirBase(d.Path); err != nil {
		return nil, err
	}
	d.dir = dir
	d.file, err = d.FS.CreateUnnamedFile(d.inDir(ctx), d.dirPath, d.Modes.In(dir), d.Layout)
	return d.file, err
}

// Publish gives the file its name. Errors are those of InTheWay, Conditions.Commit and
// Client.Commit. ctx is not of Quick: what has come so far is worth more patience.
func (d *Draft) Publish(ctx context.Context) error {
	if d.If.Any() {
		return d.If.Commit(d.inDir(ctx), d.FS, d.Path, func(b *client.Batch, old *client.FileInfo) error {
			b.Publish(d.file, d.Path)
			if err := d.mayReplace(old); err != nil || !d.KeepPermissions {
				return err
			}
			return d.copyPermissions(ctx, old)
		})
	}
	var b client.Batch
	if !d.Replace {
		b.If(client.Absent(d.Path))
	} else if d.KeepPermissions {
		old, err := d.Existing(ctx)
		if err = cmp.Or(err, d.copyPermissions(ctx, old)); err != nil {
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

// copyPermissions gives the file the group, bits and ACL of the one that it replaces, if there is one.
func (d *Draft) copyPermissions(ctx context.Context, old *client.FileInfo) error {
	if old == nil || old.Mode()&fs.ModeSymlink != 0 {
		return nil
	}
	entries := old.Attr.ACLEntries()
	if err := d.file.SetGroup(ctx, old.Attr.GID); errors.Is(err, fs.ErrPermission) {
		restrictForNewGroup(entries)
	} else if err != nil {
		return err
	}
	return d.file.SetACL(ctx, entries)
}

// restrictForNewGroup narrows an ACL for a file that changes its group. Anybody may be in the new one,
// and those of the old one become others: both get what all groups and the others have had.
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
