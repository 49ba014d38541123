package client

import (
	"bytes"
	"context"
	"errors"
	"io/fs"
	"path"
	"slices"
	"strings"
	"time"

	"dfs/client/internal/files"
	"dfs/internal/dfs"
	"dfs/internal/dfserr"
	"dfs/internal/namespace"
	"dfs/internal/rpc"
	dfsv1 "dfs/proto/dfs/v1"
)

// Update runs fn as an optimistic transaction on small files and names. All reads through tx see
// one snapshot, including errors such as ErrNotExist and ErrPermission. If fn returns nil and
// nothing that it read has changed, its changes are committed atomically. After a conflict, Update
// runs fn again, whatever it returned, until ctx ends, so fn must have no other effects that cannot
// be repeated. If fn returns an error or panics, nothing changes.
//
// Update takes no locks; of several conflicting transactions, one wins each round. A read that gets
// no reply ends the Update with its error, even if fn continues. Other errors are those of Commit.
func (c *Client) Update(ctx context.Context, fn func(tx *Tx) error) error {
	pause := rpc.Backoff{First: time.Millisecond, Last: 250 * time.Millisecond}
	for {
		tx := &Tx{c: c, ctx: ctx}
		err := fn(tx)
		if err == nil && tx.broken == nil && len(tx.batch.changes)+len(tx.given) > 0 {
			tx.broken = tx.commit()
		}
		if tx.broken == nil {
			return err
		}
		if !tx.outdated() {
			return tx.broken
		}
		if err := pause.Wait(ctx); err != nil {
			return err
		}
	}
}

// Tx is one run of a function passed to Update. It can read up to MaxBatch paths, and make as many
// changes. Reads that cannot be part of the snapshot fail with ErrInvalid: the bytes of a file
// larger than MaxSmallFile, such a file while it is being written, and anything that the Tx itself
// has changed, except for bytes that it has written. It recognizes its own changes by path, without
// resolving links. A Tx is not safe for concurrent use.
type Tx struct {
	c      *Client
	ctx    context.Context
	batch  Batch // the changes
	own    []ownChange
	reads  []Condition // one for each path that was read
	given  []Condition // passed to If
	broken error       // why the reads are not a valid snapshot
}

// ownChange is a path that a Tx is going to change.
type ownChange struct {
	path    string
	written bool
	data    []byte // if written
}

// If adds conditions, such as Lock.Held. If one does not hold, Update returns its error.
func (tx *Tx) If(conditions ...Condition) { tx.given = append(tx.given, conditions...) }

// commit applies the changes. The reads are checked first, so any other error applies to the state
// that the function has seen.
func (tx *Tx) commit() error {
	tx.batch.conditions = slices.Concat(tx.reads, tx.given)
	return tx.c.Commit(tx.ctx, &tx.batch)
}

// check returns an error unless all of the conditions hold at one moment.
func (tx *Tx) check(conditions []Condition) error {
	return tx.c.Commit(tx.ctx, &Batch{conditions: conditions})
}

// outdated reports whether the run failed because something that it read has changed. That includes
// a failed condition of If, which may have been based on such a read.
func (tx *Tx) outdated() bool {
	if !errors.Is(tx.broken, ErrConflict) {
		return false
	}
	return len(tx.given) == 0 || tx.check(tx.given) == nil || errors.Is(tx.check(tx.reads), ErrConflict)
}

// ReadFile returns the content of a small file.
func (tx *Tx) ReadFile(name string) ([]byte, error) {
	if own := tx.concerned(name, false); own != nil && own.written && own.path == path.Clean(name) {
		return bytes.Clone(own.data), nil
	}
	var data []byte
	open := func(r *dfsv1.Ref) (*dfsv1.Attr, error) {
		reply, err := ask(tx.ctx, tx.c, dfsv1.MasterClient.Open, &dfsv1.OpenRequest{Caller: tx.c.caller, Ref: r, Read: true, MinIndex: tx.c.masters.Seen()})
		data = reply.GetInlineData()
		return reply.GetAttr(), err
	}
	info, err := tx.look("read", name, false, func(r *dfsv1.Ref) reading {
		a, err := open(r)
		if !errors.Is(err, dfserr.ErrPermission) && !errors.Is(err, dfserr.ErrLoop) {
			return reading{attr: a, err: err}
		}
		// These may be errors of the path or of the file.
		return tx.byInode(r, func(inode *dfsv1.Ref) error {
			_, err := open(inode)
			return err
		})
	})
	switch {
	case err != nil:
		return nil, err
	case info.IsDir():
		return nil, pathErr("read", name, dfserr.ErrIsDir)
	case !info.Attr.Inline || info.Size() > MaxSmallFile:
		return nil, pathErr("read", name,
			dfserr.Errorf(dfserr.ErrInvalid, "a transaction can read only files that have never been larger than %d bytes", MaxSmallFile))
	}
	p := make([]byte, info.Size())
	files.CopyInline(p, 0, data, info.Size())
	return p, nil
}

// Stat describes a path, following a final symbolic link.
func (tx *Tx) Stat(name string) (*FileInfo, error) {
	return tx.look("stat", name, true, func(r *dfsv1.Ref) reading {
		a, err := tx.c.getAttr(tx.ctx, r)
		return reading{attr: a, err: err}
	})
}

// ReadDirNames returns the names in a directory, in byte order.
func (tx *Tx) ReadDirNames(dir string) (names []string, err error) {
	list := func(inode *dfsv1.Ref) error {
		for p := range tx.c.readPages(tx.ctx, inode, nil) {
			for _, i := range p.entries {
				names = append(names, i.Name())
			}
			if p.err != nil || p.last {
				return p.err
			}
		}
		return tx.ctx.Err()
	}
	if _, err := tx.look("readdir", dir, true, func(r *dfsv1.Ref) reading { return tx.byInode(r, list) }); err != nil {
		return nil, err
	}
	return names, nil
}

// reading is the outcome of one read. It depends only on the inode that the path leads to and its
// version, or else on why the path cannot be resolved.
type reading struct {
	attr  *dfsv1.Attr // nil if err comes from resolving the path
	err   error
	steps bool // the read took several requests
}

// byInode resolves a path once, and then reads by inode. If the inode's version is unchanged
// afterwards, the read saw that version, even if the path has changed in between.
func (tx *Tx) byInode(r *dfsv1.Ref, read func(inode *dfsv1.Ref) error) reading {
	a, err := tx.c.getAttr(tx.ctx, r)
	if err != nil {
		return reading{err: err}
	}
	return reading{attr: a, err: read(&dfsv1.Ref{Inode: a.GetInode(), Permit: a.GetPermit()}), steps: true}
}

// look performs a read and adds its outcome to the conditions. It returns the outcome only if all
// reads so far are still valid. entries says that the read depends on a directory's entries.
func (tx *Tx) look(op, name string, entries bool, read func(*dfsv1.Ref) reading) (*FileInfo, error) {
	r, err := ref(tx.ctx, name, false)
	if own := tx.concerned(name, entries); own != nil {
		err = dfserr.Errorf(dfserr.ErrInvalid, "the transaction has already changed %q; do all reads before changes", own.path)
	}
	if err != nil {
		return nil, pathErr(op, name, err)
	}
	if tx.broken != nil {
		return nil, tx.broken
	}
	got := read(r)
	if got.err != nil && !namespace.IsPathError(got.err) { // the error says nothing about the namespace
		tx.broken = pathErr(op, name, got.err)
		return nil, tx.broken
	}
	earlier := len(tx.reads) + len(tx.given)
	if seen := got.condition(name); !slices.Contains(tx.reads, seen) {
		tx.reads = append(tx.reads, seen)
	}
	if earlier > 0 || got.steps || got.attr != nil && !got.attr.GetInline() { // otherwise the single reply is a snapshot
		if tx.broken = tx.check(slices.Concat(tx.reads, tx.given)); tx.broken != nil {
			return nil, tx.broken
		}
	}
	if got.err != nil {
		return nil, pathErr(op, name, got.err)
	}
	return infoOf(name, got.attr), nil
}

// condition returns the condition under which a read of the path has this outcome.
func (r reading) condition(name string) Condition {
	c := Condition{kind: dfsv1.Condition_AS_READ, path: name, inode: dfs.InodeID(r.attr.GetInode()), version: dfs.Index(r.attr.GetVersion())}
	if r.attr == nil {
		c.reason = dfserr.Reason(r.err)
	}
	return c
}

// concerned returns the Tx's latest change of a path or one of its ancestors, or nil. With entries,
// changes of the path's entries count too.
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
