package client

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"io"
	"io/fs"
	"os"
	"time"

	"dfs/internal/dfs"
	"dfs/internal/dfserr"
	"dfs/internal/namespace"
	dfsv1 "dfs/proto/dfs/v1"
)

// Limits of a Batch; beyond them Commit gives ErrTooBig.
const (
	MaxBatch      = dfs.BatchMax   // changes, and conditions
	MaxBatchBytes = dfs.BatchBytes // of paths and contents
	// MaxSmallFile is the most bytes of a file that a Batch writes and a Tx reads.
	MaxSmallFile = dfs.InlineMax
)

// Batch is changes that Client.Commit makes as one, or not at all. They happen in the order in
// which they were added, and each finds what those before it have done: a path may be named twice.
// What is wrong with an argument, Commit says. The zero value is an empty Batch. One goroutine uses
// it at a time.
type Batch struct {
	conditions []Condition
	changes    []func(ctx context.Context, c *Client) (*dfsv1.BatchChange, error)
}

// Condition is something that has to be so for a Batch to happen.
type Condition struct {
	kind     dfsv1.Condition_Kind
	path     string
	noFollow bool
	inode    dfs.InodeID
	version  dfs.Index
	reason   string // of the error that resolving the path has given; of AS_READ only
}

// Absent holds while nothing has a path, not even a symbolic link that leads nowhere.
func Absent(path string) Condition {
	return Condition{kind: dfsv1.Condition_ABSENT, path: path, noFollow: true}
}

// Unchanged holds while a path leads to what was described, and neither its attributes nor its
// content have changed since; of a directory, nor the names in it. Reading changes nothing. Of a
// file of more than MaxSmallFile bytes that is being written nobody can tell: ErrInvalid.
func Unchanged(path string, since *FileInfo) Condition {
	return Condition{
		kind: dfsv1.Condition_UNCHANGED, path: path, noFollow: since.Mode()&fs.ModeSymlink != 0, inode: since.Attr.Inode, version: since.Attr.Version,
	}
}

// If adds conditions. All are looked at before the first change.
func (b *Batch) If(conditions ...Condition) { b.conditions = append(b.conditions, conditions...) }

// add adds a change of one name.
func (b *Batch) add(op, path string, change func(c *Client, parent *dfsv1.Ref, name []byte) (*dfsv1.BatchChange, error)) {
	b.changes = append(b.changes, func(ctx context.Context, c *Client) (out *dfsv1.BatchChange, err error) {
		parent, name, err := parentRef(ctx, path)
		if err == nil {
			out, err = change(c, parent, name)
		}
		return out, pathErr(op, path, err)
	})
}

// create adds the making of an inode; fill completes the change.
func (b *Batch) create(op, path string, mode uint32, fill func(*dfsv1.BatchChange) error) {
	b.add(op, path, func(c *Client, parent *dfsv1.Ref, name []byte) (*dfsv1.BatchChange, error) {
		change := &dfsv1.BatchChange{Change: &dfsv1.BatchChange_Create{Create: c.createRequest(parent, name, mode)}}
		return change, fill(change)
	})
}

// WriteFile gives a file a content of at most MaxSmallFile bytes, and makes it with the permission
// bits of perm if it is not there. A larger file that is there has to be removed first
// (ErrFileTooLarge). A fifo, a socket or a device takes no content (ErrInvalid).
func (b *Batch) WriteFile(path string, data []byte, perm fs.FileMode) {
	data = bytes.Clone(data)
	b.create("write", path, namespace.TypeRegular|permBits(perm), func(c *dfsv1.BatchChange) error {
		r := c.GetCreate()
		if r.Exclusive, r.Truncate, r.Data = false, true, data; len(data) > MaxSmallFile {
			return dfserr.Errorf(dfserr.ErrFileTooLarge, "%d bytes, and a batch writes %d to a file at most: publish a larger one", len(data), MaxSmallFile)
		}
		return nil
	})
}

// Mkdir makes a directory.
func (b *Batch) Mkdir(path string, perm fs.FileMode) {
	b.create("mkdir", path, namespace.TypeDir|permBits(perm), func(*dfsv1.BatchChange) error { return nil })
}

// Symlink makes path a symbolic link to target.
func (b *Batch) Symlink(target, path string) {
	b.create("symlink", path, namespace.TypeSymlink|0o777, func(c *dfsv1.BatchChange) error {
		c.GetCreate().SymlinkTarget = []byte(target)
		return checkTarget(target)
	})
}

// Remove takes away the name of a file or of an empty directory.
func (b *Batch) Remove(path string) {
	b.add("remove", path, func(_ *Client, parent *dfsv1.Ref, name []byte) (*dfsv1.BatchChange, error) {
		return &dfsv1.BatchChange{Change: &dfsv1.BatchChange_Remove{Remove: &dfsv1.RemoveRequest{Parent: parent, Name: name}}}, nil
	})
}

// Rename moves a name, replacing what rename(2) would replace.
func (b *Batch) Rename(oldPath, newPath string) {
	b.changes = append(b.changes, func(ctx context.Context, _ *Client) (*dfsv1.BatchChange, error) {
		r, err := renameRequest(ctx, oldPath, newPath)
		return &dfsv1.BatchChange{Change: &dfsv1.BatchChange_Rename{Rename: r}}, err
	})
}

// Chmod sets permission, setuid, setgid and sticky bits.
func (b *Batch) Chmod(path string, mode fs.FileMode) {
	b.changes = append(b.changes, func(ctx context.Context, _ *Client) (*dfsv1.BatchChange, error) {
		r, err := ref(ctx, path, false)
		return &dfsv1.BatchChange{Change: &dfsv1.BatchChange_SetAttr{SetAttr: &dfsv1.SetAttrRequest{Ref: r, Mode: new(permBits(mode))}}}, pathErr("chmod", path, err)
	})
}

// Publish gives an open file, such as one of CreateUnnamed, a name, in place of the file that has
// it. Commit syncs it first, so that it is whole under that name whatever fails. It stays open.
func (b *Batch) Publish(f *File, path string) {
	b.changes = append(b.changes, func(ctx context.Context, _ *Client) (*dfsv1.BatchChange, error) {
		parent, name, err := parentRef(ctx, path)
		if err != nil {
			return nil, pathErr("publish", path, err)
		}
		if err = f.Sync(ctx); err == nil {
			err = f.Record(ctx, func() time.Time { return time.Time{} })
		}
		return &dfsv1.BatchChange{Replace: true, Change: &dfsv1.BatchChange_Link{Link: &dfsv1.LinkRequest{Target: f.ref(), Parent: parent, Name: name}}}, err
	})
}

// Commit makes the changes of a Batch as one, if its conditions hold: nobody sees some without the
// others, and none is lost without the others. Of a Batch without changes it tells whether the
// conditions hold at one moment.
//
// After an error nothing has happened, unless it is ErrUnknownSession, ErrUnavailable, ErrNoSpace
// or that of ctx: then all may have. ErrConflict: a condition does not hold; ErrLocksLost: that of
// Lock.Held. The error of a change says which it is.
func (c *Client) Commit(ctx context.Context, b *Batch) (err error) {
	if n := max(len(b.changes), len(b.conditions)); n > MaxBatch {
		return dfserr.Errorf(dfserr.ErrTooBig, "a batch of %d changes or conditions, the limit is %d", n, MaxBatch)
	}
	if err := c.requireLevel(ctx, "batches"); err != nil {
		return err
	}
	r := &dfsv1.BatchRequest{Conditions: make([]*dfsv1.Condition, len(b.conditions)), Changes: make([]*dfsv1.BatchChange, len(b.changes)), MinIndex: c.masters.Seen()}
	for i, want := range b.conditions {
		at, err := ref(ctx, want.path, want.noFollow)
		if err != nil {
			return pathErr("if", want.path, err)
		}
		r.Conditions[i] = &dfsv1.Condition{Kind: want.kind, Ref: at, Inode: uint64(want.inode), Version: uint64(want.version), ErrorReason: want.reason}
	}
	for i, change := range b.changes {
		if r.Changes[i], err = change(ctx, c); err != nil {
			return err
		}
	}
	return mutate(ctx, c, dfsv1.MasterClient.Batch, r, &r.Header)
}

// CreateUnnamed makes and opens a file without a name, as O_TMPFILE does: with the owner, group and
// ACL that it would get in dir. Nobody else can find it. It is gone when it is closed, or when this
// client ends or loses its session, unless Batch.Publish has given it a name.
func (c *Client) CreateUnnamed(ctx context.Context, dir string, perm fs.FileMode) (*File, error) {
	return c.CreateUnnamedFile(ctx, dir, perm, CreateOptions{})
}

// CreateUnnamedFile is CreateUnnamed with a layout for the file.
func (c *Client) CreateUnnamedFile(ctx context.Context, dir string, perm fs.FileMode, o CreateOptions) (*File, error) {
	parent, err := ref(ctx, dir, false)
	if err = cmp.Or(err, o.check()); err != nil {
		return nil, pathErr("create", dir, err)
	}
	r := c.createRequest(parent, nil, namespace.TypeRegular|permBits(perm))
	c.layOut(r, o)
	f, _, err := c.createUnnamed(ctx, c.caller, dir, r)
	return f, pathErr("create", dir, err)
}

// createUnnamed completes and makes a request.
func (c *Client) createUnnamed(ctx context.Context, who *dfsv1.Caller, shown string, r *dfsv1.CreateRequest) (*File, Attr, error) {
	if err := c.requireLevel(ctx, "files without a name"); err != nil {
		return nil, Attr{}, err
	}
	f, a, err := c.files.CreateUnnamed(ctx, who, r)
	if errors.Is(err, dfserr.ErrStaleInode) { // a master has failed in between, and the next has found nobody to have it open
		f, a, err = c.files.CreateUnnamed(ctx, who, r)
	}
	if err != nil {
		return nil, Attr{}, err
	}
	return c.newFile(shown, os.O_RDWR, f, &a), attrOf(a), nil
}

// PutFile stores what r has as a new file with the permission bits of perm, in place of the file
// that has the path. It appears whole, and on stable storage, or not at all: programs that read go
// on with the old one, and a writer that fails or dies leaves nothing.
func (c *Client) PutFile(ctx context.Context, name string, r io.Reader, perm fs.FileMode) error {
	dir, _, err := dfs.SplitDirBase(name)
	if err = cmp.Or(checkPath(name), err); err != nil {
		return pathErr("put", name, err)
	}
	var head bytes.Buffer
	if _, err = io.CopyN(&head, r, MaxSmallFile+1); err != nil && err != io.EOF {
		return pathErr("put", name, err)
	}
	var b Batch
	if err == io.EOF {
		b.create("put", name, namespace.TypeRegular|permBits(perm), func(c *dfsv1.BatchChange) error {
			c.Replace, c.GetCreate().Data = true, head.Bytes()
			return nil
		})
		return pathErr("put", name, stripPath(c.Commit(ctx, &b)))
	}
	f, err := c.CreateUnnamed(ctx, dir, perm)
	if err != nil {
		return pathErr("put", name, stripPath(err))
	}
	f = f.WithContext(ctx)
	defer func() { _ = f.Close() }() // what is published is synced
	if _, err := f.ReadFrom(io.MultiReader(&head, r)); err != nil {
		return pathErr("put", name, stripPath(err))
	}
	b.Publish(f, name)
	return pathErr("put", name, stripPath(c.Commit(ctx, &b)))
}
