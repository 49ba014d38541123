package client

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"io/fs"
	"path"
	"slices"
	"strings"
	"time"

	"dfs/client/files"
	"dfs/internal/dfserr"
	"dfs/internal/rpc"
	dfsv1 "dfs/proto/dfs/v1"
)

// Update runs a function that reads and changes small files and names as one step. All that it
// reads through tx is as of one moment, and its changes are made together when it returns nil, if
// what it has read is still so. Otherwise it runs again, for as long as ctx lives: so it does
// nothing else that it cannot repeat. If it returns an error, or panics, nothing changes.
//
// Nothing is locked: of programs that want the same files one wins each time. Other errors are as
// of Commit.
func (c *Client) Update(ctx context.Context, fn func(tx *Tx) error) error {
	pause := rpc.Backoff{First: time.Millisecond, Last: 250 * time.Millisecond}
	for {
		tx := &Tx{c: c, ctx: ctx}
		err := fn(tx)
		if err == nil && tx.broken == nil && len(tx.batch.changes)+len(tx.given) > 0 {
			tx.broken = c.Commit(ctx, &tx.batch)
		}
		switch {
		case tx.broken == nil:
			return err
		case !errors.Is(tx.broken, ErrConflict) || len(tx.given) > 0 && tx.check(tx.given) != nil: // running again does not help
			return tx.broken
		}
		if err := pause.Wait(ctx); err != nil {
			return err
		}
	}
}

// Tx is one run of a function that was given to Update. It reads up to MaxBatch paths, and makes as
// many changes. What it cannot show as of one moment it refuses with ErrInvalid: the bytes of a
// file of more than MaxSmallFile, such a file while it is being written, and whatever its own
// changes concern, but for the bytes that it has written. It knows those changes by their paths,
// not by where links lead. One goroutine uses it at a time.
type Tx struct {
	c      *Client
	ctx    context.Context
	batch  Batch
	own    []ownChange
	given  []Condition // to If
	broken error       // why what was read cannot be relied on
}

// ownChange is a path that a Tx is going to change.
type ownChange struct {
	path    string
	written bool
	data    []byte // if written
}

// If adds conditions, such as Lock.Held. When one does not hold, Update ends with its error.
func (tx *Tx) If(conditions ...Condition) {
	tx.given = append(tx.given, conditions...)
	tx.batch.If(conditions...)
}

// check returns an error unless all of the conditions hold at one moment.
func (tx *Tx) check(conditions []Condition) error {
	return tx.c.Commit(tx.ctx, &Batch{conditions: conditions})
}

// ReadFile returns the content of a small file.
func (tx *Tx) ReadFile(name string) ([]byte, error) {
	if own := tx.concerned(name, false); own != nil && own.written && own.path == path.Clean(name) {
		return bytes.Clone(own.data), nil
	}
	var data []byte
	info, err := tx.look("read", name, false, func(r *dfsv1.Ref) (*dfsv1.Attr, error) {
		reply, err := ask(tx.ctx, tx.c, dfsv1.MasterClient.Open, &dfsv1.OpenRequest{Caller: tx.c.caller, Ref: r, Read: true, MinIndex: tx.c.masters.Seen()})
		data = reply.GetInlineData()
		return reply.GetAttr(), err
	})
	switch {
	case err != nil:
		return nil, err
	case info.IsDir():
		return nil, pathErr("read", name, dfserr.ErrIsDir)
	case !info.Attr.Inline || info.Size() > MaxSmallFile:
		return nil, pathErr("read", name, dfserr.Errorf(dfserr.ErrInvalid, "a transaction reads only files that have never had more than %d bytes", MaxSmallFile))
	}
	p := make([]byte, info.Size())
	files.CopyInline(p, 0, data, info.Size())
	return p, nil
}

// Stat describes a path, following a last symbolic link.
func (tx *Tx) Stat(name string) (*FileInfo, error) {
	return tx.look("stat", name, true, func(r *dfsv1.Ref) (*dfsv1.Attr, error) { return tx.c.getAttr(tx.ctx, r) })
}

// ReadDirNames returns the names in a directory, in byte order.
func (tx *Tx) ReadDirNames(dir string) (names []string, err error) {
	_, err = tx.look("readdir", dir, true, func(r *dfsv1.Ref) (*dfsv1.Attr, error) {
		a, err := tx.c.getAttr(tx.ctx, r)
		if err != nil {
			return nil, err
		}
		return a, bare(tx.c.ReadDirFunc(tx.ctx, dir, "", func(i *FileInfo) error {
			names = append(names, i.Name())
			return nil
		}))
	})
	if err != nil {
		return nil, err
	}
	return names, nil
}

// look reads something, and returns it if all that was read so far is still so afterwards. entries
// says that the names in it matter.
func (tx *Tx) look(op, name string, entries bool, read func(*dfsv1.Ref) (*dfsv1.Attr, error)) (info *FileInfo, err error) {
	r, err := ref(tx.ctx, name, false)
	if own := tx.concerned(name, entries); own != nil {
		err = dfserr.Errorf(dfserr.ErrInvalid, "the transaction changes %q: read first", own.path)
	}
	if err != nil {
		return nil, pathErr(op, name, err)
	}
	if tx.broken != nil {
		return nil, tx.broken
	}
	a, err := read(r)
	seen := Condition{kind: dfsv1.Condition_ABSENT, path: name}
	if err == nil {
		info = infoOf(name, a)
		seen = Unchanged(name, info)
	} else if !errors.Is(err, ErrNotExist) && !errors.Is(err, ErrNotDir) {
		if len(tx.batch.conditions) > 0 && errors.Is(err, fs.ErrPermission) { // it may be of a later moment than what was read before
			tx.broken = tx.check(tx.batch.conditions)
		}
		return nil, cmp.Or(tx.broken, pathErr(op, name, err))
	}
	if !slices.Contains(tx.batch.conditions, seen) {
		tx.batch.If(seen)
	}
	if len(tx.batch.conditions) > 1 || err == nil && !info.Attr.Inline { // else one answer is one moment
		if tx.broken = tx.check(tx.batch.conditions); tx.broken != nil {
			return nil, tx.broken
		}
	}
	return info, pathErr(op, name, err)
}

// concerned returns the latest change of a path or of a directory above it, and with entries also
// of a name in it; nil: there is none.
func (tx *Tx) concerned(name string, entries bool) *ownChange {
	name = path.Clean(name)
	for i, c := range slices.Backward(tx.own) {
		if strings.HasPrefix(name+"/", c.path+"/") || entries && path.Dir(c.path) == name {
			return &tx.own[i]
		}
	}
	return nil
}

func (tx *Tx) changes(names ...string) {
	for _, name := range names {
		tx.own = append(tx.own, ownChange{path: path.Clean(name)})
	}
}

// WriteFile is Batch.WriteFile.
func (tx *Tx) WriteFile(name string, data []byte, perm fs.FileMode) {
	tx.own = append(tx.own, ownChange{path.Clean(name), true, bytes.Clone(data)})
	tx.batch.WriteFile(name, data, perm)
}

// Mkdir is Batch.Mkdir.
func (tx *Tx) Mkdir(name string, perm fs.FileMode) {
	tx.changes(name)
	tx.batch.Mkdir(name, perm)
}

// Remove is Batch.Remove.
func (tx *Tx) Remove(name string) {
	tx.changes(name)
	tx.batch.Remove(name)
}

// Rename is Batch.Rename.
func (tx *Tx) Rename(oldName, newName string) {
	tx.changes(oldName, newName)
	tx.batch.Rename(oldName, newName)
}

// Publish is Batch.Publish.
func (tx *Tx) Publish(f *File, name string) {
	tx.changes(name)
	tx.batch.Publish(f, name)
}
