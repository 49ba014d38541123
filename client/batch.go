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

// Limits of a Batch. Beyond them, Commit returns ErrTooBig.
const (
	MaxBatch      = 256       // number of changes, and number of conditions
	MaxBatchBytes = 896 << 10 // total size of paths and contents
	// MaxBatchRewrites bounds the contents that a Batch writes, together with the present contents
	// of the small files and extended attributes that it changes, renames or removes. The master
	// rewrites those, and keeps a second copy if a snapshot has them. A larger Batch may succeed,
	// but can fail as soon as its files are in a snapshot. Each name counts twice its length, and
	// each different directory on the paths 128 bytes. Less fits if nested directories have
	// snapshots.
	MaxBatchRewrites = 384 << 10
	// MaxSmallFile is the size of the largest file that a Batch can write and a Tx can read.
	MaxSmallFile = InlineMax
)

// Batch is a list of changes that Client.Commit applies atomically. They apply in the order in
// which they were added, and each sees the effects of the earlier ones, so a path may appear twice.
// Commit reports invalid arguments. The zero value is an empty Batch. A Batch is not safe for
// concurrent use.
type Batch struct {
	conditions []Condition
	changes    []func(ctx context.Context, c *Client) (*dfsv1.BatchChange, error)
}

// Condition is a precondition of a Batch.
type Condition struct {
	kind     dfsv1.Condition_Kind
	path     string
	noFollow bool
	inode    InodeID
	version  Index
	reason   string // for AS_READ: the reason of the error that resolving the path returned
}

// Absent holds while path does not exist, not even as a dangling symbolic link.
func Absent(path string) Condition {
	return Condition{kind: dfsv1.Condition_ABSENT, path: path, noFollow: true}
}

// Unchanged holds while path leads to the inode that since describes, and its attributes and
// content have not changed. For a directory, the content is its entries. Reads do not count as
// changes. For a file of more than MaxSmallFile bytes that is being written, the condition cannot
// be decided, and Commit returns ErrInvalid.
func Unchanged(path string, since *FileInfo) Condition {
	return Condition{
		kind: dfsv1.Condition_UNCHANGED, path: path, noFollow: since.Mode()&fs.ModeSymlink != 0, inode: since.Attr.Inode, version: since.Attr.Version,
	}
}

// If adds conditions. Commit checks all of them before the first change.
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

// create adds the creation of an inode; fill completes the change.
func (b *Batch) create(op, path string, mode uint32, fill func(*dfsv1.BatchChange) error) {
	b.add(op, path, func(c *Client, parent *dfsv1.Ref, name []byte) (*dfsv1.BatchChange, error) {
		change := &dfsv1.BatchChange{Change: &dfsv1.BatchChange_Create{Create: c.createRequest(parent, name, mode)}}
		return change, fill(change)
	})
}

// WriteFile replaces a file's content with at most MaxSmallFile bytes, creating the file with the
// permission bits of perm if necessary. An existing larger file must be removed first
// (ErrFileTooLarge). A fifo, a socket or a device gives ErrInvalid.
func (b *Batch) WriteFile(path string, data []byte, perm fs.FileMode) {
	data = bytes.Clone(data)
	b.create("write", path, namespace.TypeRegular|namespace.PermBits(perm), func(c *dfsv1.BatchChange) error {
		r := c.GetCreate()
		r.Exclusive, r.Truncate, r.Data = false, true, data
		return checkSmall(data)
	})
}

// PutFile is WriteFile, but always creates a new file. That file replaces whatever is at path,
// unless it is a directory (ErrIsDir). Programs that have the old file open keep reading it.
func (b *Batch) PutFile(path string, data []byte, perm fs.FileMode) {
	data = bytes.Clone(data)
	b.create("put", path, namespace.TypeRegular|namespace.PermBits(perm), func(c *dfsv1.BatchChange) error {
		c.Replace, c.GetCreate().Data = true, data
		return checkSmall(data)
	})
}

func checkSmall(data []byte) error {
	if len(data) > MaxSmallFile {
		return dfserr.Errorf(dfserr.ErrFileTooLarge, "%d bytes exceed a batch's limit of %d per file; use Publish for larger files", len(data), MaxSmallFile)
	}
	return nil
}

// Mkdir creates a directory.
func (b *Batch) Mkdir(path string, perm fs.FileMode) {
	b.create("mkdir", path, namespace.TypeDir|namespace.PermBits(perm), func(*dfsv1.BatchChange) error { return nil })
}

// Symlink creates path as a symbolic link to target.
func (b *Batch) Symlink(target, path string) {
	b.create("symlink", path, namespace.TypeSymlink|0o777, func(c *dfsv1.BatchChange) error {
		c.GetCreate().SymlinkTarget = []byte(target)
		return checkTarget(target)
	})
}

// Remove removes a file or an empty directory.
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
		return &dfsv1.BatchChange{
			Change: &dfsv1.BatchChange_SetAttr{SetAttr: &dfsv1.SetAttrRequest{Ref: r, Mode: new(namespace.PermBits(mode))}},
		}, pathErr("chmod", path, err)
	})
}

// Chtimes sets the access and modification times. A zero time is left unchanged.
func (b *Batch) Chtimes(path string, atime, mtime time.Time) {
	b.changes = append(b.changes, func(ctx context.Context, _ *Client) (*dfsv1.BatchChange, error) {
		r, err := ref(ctx, path, false)
		req := &dfsv1.SetAttrRequest{Ref: r}
		fillTimes(req, atime, mtime)
		return &dfsv1.BatchChange{Change: &dfsv1.BatchChange_SetAttr{SetAttr: req}}, pathErr("chtimes", path, err)
	})
}

// Setxattr creates or replaces an extended attribute.
func (b *Batch) Setxattr(path, name string, value []byte) {
	value = bytes.Clone(value)
	b.changes = append(b.changes, func(ctx context.Context, _ *Client) (*dfsv1.BatchChange, error) {
		r, err := ref(ctx, path, false)
		err = cmp.Or(err, checkXattr(name, value))
		req := &dfsv1.SetXattrRequest{Ref: r, Name: []byte(name), Value: value}
		return &dfsv1.BatchChange{Change: &dfsv1.BatchChange_SetXattr{SetXattr: req}}, pathErr("setxattr", path, err)
	})
}

// Publish links an open file, such as one from CreateUnnamedFile, at path, replacing any file
// there. Commit syncs the file first, so it is complete under that name even after a crash. The
// file stays open.
func (b *Batch) Publish(f *File, path string) {
	b.changes = append(b.changes, func(ctx context.Context, _ *Client) (*dfsv1.BatchChange, error) {
		parent, name, err := parentRef(ctx, path)
		if err != nil {
			return nil, pathErr("publish", path, err)
		}
		if err = f.Sync(ctx); err == nil {
			err = f.LowLevel().Record(ctx, func() time.Time { return time.Time{} })
		}
		return &dfsv1.BatchChange{Replace: true, Change: &dfsv1.BatchChange_Link{Link: &dfsv1.LinkRequest{Target: f.ref(), Parent: parent, Name: name}}}, err
	})
}

// Commit applies a Batch atomically if its conditions hold: no client sees only some of its
// changes, and no failure loses only some. For a Batch without changes, Commit checks that all
// conditions hold at the same moment.
//
// After ErrUnknownSession, ErrUnavailable, ErrNoSpace, ErrReadOnly or an error of ctx, the whole
// Batch may have been applied. After any other error, nothing was. A failed condition gives
// ErrConflict, or ErrLocksLost if it is Lock.Held. The error of a failed change identifies that
// change. A change or a condition in a snapshot gives ErrReadOnly, and nothing is applied.
func (c *Client) Commit(ctx context.Context, b *Batch) (err error) {
	if n := max(len(b.changes), len(b.conditions)); n > MaxBatch {
		return dfserr.Errorf(dfserr.ErrTooBig, "the batch has %d changes or conditions, the limit is %d", n, MaxBatch)
	}
	r := &dfsv1.BatchRequest{
		Conditions: make([]*dfsv1.Condition, len(b.conditions)),
		Changes:    make([]*dfsv1.BatchChange, len(b.changes)), MinIndex: c.masters.Seen(),
	}
	for i, want := range b.conditions {
		at, err := ref(ctx, want.path, want.noFollow)
		if err != nil {
			return pathErr("if", want.path, err)
		}
		if InSnapshot(want.inode) {
			return pathErr("if", want.path, dfserr.Errorf(dfserr.ErrReadOnly, "a condition cannot be about a file in a snapshot"))
		}
		r.Conditions[i] = &dfsv1.Condition{Kind: want.kind, Ref: at, Inode: uint64(want.inode), Version: uint64(want.version), ErrorReason: want.reason}
	}
	var renames []*dfsv1.RenameRequest
	for i, change := range b.changes {
		if r.Changes[i], err = change(ctx, c); err != nil {
			return err
		}
		if rename := r.Changes[i].GetRename(); rename != nil {
			renames = append(renames, rename)
		}
	}
	return c.guardRenames(ctx, renames, func() error { return mutate(ctx, c, dfsv1.MasterClient.Batch, r, &r.Header) })
}

// CreateUnnamedFile creates and opens a file without a name, as O_TMPFILE does. The file gets the
// owner, group and ACL that it would get in dir, and no other client can find it. Unless
// Batch.Publish gives it a name, it is deleted when it is closed, or when this client ends or loses
// its session.
func (c *Client) CreateUnnamedFile(ctx context.Context, dir string, perm fs.FileMode, o CreateOptions) (*File, error) {
	parent, err := ref(ctx, dir, false)
	if err = cmp.Or(err, o.check()); err != nil {
		return nil, pathErr("create", dir, err)
	}
	r := c.createRequest(parent, nil, namespace.TypeRegular|namespace.PermBits(perm))
	c.layOut(r, o)
	f, _, err := c.createUnnamed(ctx, c.caller, dir, r)
	return f, pathErr("create", dir, err)
}

// createUnnamed completes and sends the request for an unnamed file.
func (c *Client) createUnnamed(ctx context.Context, who *dfsv1.Caller, shown string, r *dfsv1.CreateRequest) (*File, Attr, error) {
	f, a, err := c.files.CreateUnnamed(ctx, who, r)
	if errors.Is(err, dfserr.ErrStaleInode) { // after a failover, the new leader found no handle on the file
		f, a, err = c.files.CreateUnnamed(ctx, who, r)
	}
	if err != nil {
		return nil, Attr{}, err
	}
	return c.newFile(shown, os.O_RDWR, f, &a), attrOf(a), nil
}

// PutFile stores the content of r as a new file with the permission bits of perm, replacing any
// file at that path. The new file appears complete and on stable storage, or not at all. Programs
// that have the old file open keep reading it, and a writer that fails or dies leaves nothing
// behind.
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
		b.PutFile(name, head.Bytes(), perm)
		return pathErr("put", name, stripPath(c.Commit(ctx, &b)))
	}
	f, err := c.CreateUnnamedFile(ctx, dir, perm, CreateOptions{})
	if err != nil {
		return pathErr("put", name, stripPath(err))
	}
	f = f.WithContext(ctx)
	defer func() { _ = f.Close() }() // a published file is already synced
	if _, err := f.ReadFrom(io.MultiReader(&head, r)); err != nil {
		return pathErr("put", name, stripPath(err))
	}
	b.Publish(f, name)
	return pathErr("put", name, stripPath(c.Commit(ctx, &b)))
}
