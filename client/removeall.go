package client

import (
	"cmp"
	"context"
	"errors"
	"math"
	"slices"

	"golang.org/x/sync/errgroup"

	"dfs/internal/async"
	"dfs/internal/dfs"
	"dfs/internal/dfserr"
	"dfs/internal/namespace"
	"dfs/internal/permission"
	dfsv1 "dfs/proto/dfs/v1"
)

// RemoveAll removes path and everything below it. Space is reclaimed in the background. It succeeds
// if path does not exist. As with rm -r, the caller needs permission to remove everything in the
// tree. Otherwise nothing is removed, and the error is ErrPermission or ErrNotPermitted. A tree
// with snapshots stays too, with ErrNotEmpty.
//
// If the tree is too large for the leader to check in one step, RemoveAll first reads all of it,
// and then removes it in parts. An outage, or a change that another client makes in between, can
// then leave some of the parts.
func (c *Client) RemoveAll(ctx context.Context, path string) error {
	parent, name, err := parentRef(ctx, path)
	if err == nil {
		err = removal{c: c, slots: make(async.Slots, removalsAtOnce)}.tree(ctx, parent, name)
	}
	return pathErr("removeall", path, err)
}

// removalsAtOnce bounds the parts of a tree that are removed concurrently.
const removalsAtOnce = 16

// removal is one call of RemoveAll.
type removal struct {
	c       *Client
	slots   async.Slots
	checked bool // whether the tree has passed check
	shallow bool // whether check leaves the contents of subdirectories to its caller
	lenient bool // whether check accepts all entries of the caller's own directories
}

// tree removes a name and everything below it, in one step if the leader can check all permissions
// at once. Otherwise it removes the contents first, by inode, so that no symbolic link can redirect
// it.
func (r removal) tree(ctx context.Context, parent *dfsv1.Ref, name []byte) error {
	for vanished := false; ; {
		err := r.c.removeName(ctx, parent, name, dfsv1.RemoveRequest_TREE)
		switch {
		case errors.Is(err, dfserr.ErrNotExist):
			return nil
		case !errors.Is(err, dfserr.ErrTooBig):
			return err
		}
		some, inner := r.below(ctx, parent, name)
		switch {
		case !vanished && dfserr.IsGone(inner):
			vanished = true // another client removed it first
		case inner != nil:
			return inner
		case !some:
			return err
		}
	}
}

// below removes a directory's subdirectories. If there are none, it removes the files: the
// directory is then sticky, and the leader could not check all their owners at once. It reports
// whether it found anything to remove.
func (r removal) below(ctx context.Context, parent *dfsv1.Ref, name []byte) (some bool, err error) {
	a, err := r.c.getAttr(ctx, &dfsv1.Ref{Inode: parent.GetInode(), Path: slices.Concat(parent.GetPath(), []byte("/"), name), NoFollow: true})
	if err != nil {
		return false, err
	}
	dir := dfs.InodeID(a.GetInode())
	r.c.masters.Permits.Keep(dir)
	defer r.c.masters.Permits.Drop(dir)
	if !r.checked {
		if err := r.check(ctx, infoOf(string(name), a)); err != nil {
			return false, err
		}
		r.checked = true
	}
	some, err = r.entries(ctx, inodeRef(dir), true)
	if !some && err == nil {
		some, err = r.entries(ctx, inodeRef(dir), false)
	}
	return some, err
}

// entries removes a directory's subdirectories if dirs is set, and otherwise its other entries. It
// stops at the first error.
func (r removal) entries(ctx context.Context, dir *dfsv1.Ref, dirs bool) (some bool, err error) {
	err = r.each(ctx, dir, func(e *FileInfo) bool {
		some = some || e.IsDir() == dirs
		return e.IsDir() == dirs
	}, func(ctx context.Context, e *FileInfo) error {
		if dirs {
			return r.tree(ctx, dir, []byte(e.name))
		}
		if err := r.c.removeName(ctx, dir, []byte(e.name), dfsv1.RemoveRequest_FILE); !errors.Is(err, dfserr.ErrNotExist) {
			return err
		}
		return nil
	})
	return some, err
}

// each calls do, concurrently, for the entries of a directory that selects accepts. It stops at the
// first error.
func (r removal) each(ctx context.Context, dir *dfsv1.Ref, selects func(*FileInfo) bool, do func(context.Context, *FileInfo) error) (err error) {
	g, ctx := errgroup.WithContext(ctx)
	defer func() { err = cmp.Or(g.Wait(), err) }()
	for after := ""; ; {
		p := r.c.readDirPage(ctx, dir, []byte(after), longListPage)
		if p.err != nil {
			return p.err
		}
		for _, e := range p.entries {
			if after = e.name; !selects(e) {
				continue
			}
			if err := r.slots.Run(g.Go, func() error { return do(ctx, e) }); err != nil {
				return err
			}
		}
		if p.last {
			return nil
		}
	}
}

// CheckEmptying returns the error at which a recursive delete would stop in a directory:
// ErrNotEmpty if it has snapshots, and ErrPermission or ErrNotPermitted if an entry must stay. It
// does not look into subdirectories, and changes nothing.
func (i Inodes) CheckEmptying(ctx context.Context, who Caller, dir Attr) error {
	return removal{c: i.c.As(who), slots: make(async.Slots, removalsAtOnce), shallow: true}.check(ctx, &FileInfo{name: ".", Attr: dir})
}

// check returns the error with which the leader would refuse to remove something in a directory.
func (r removal) check(ctx context.Context, dir *FileInfo) error {
	at := &dfsv1.Ref{Inode: uint64(dir.Attr.Inode), Permit: dir.Attr.permit}
	about, err := ask(ctx, r.c, dfsv1.MasterClient.ListSnapshots, &dfsv1.ListSnapshotsRequest{Caller: r.c.caller, Ref: at, After: math.MaxUint64, History: true})
	if about.GetDir().GetSnapshots() > 0 {
		return dfserr.Errorf(dfserr.ErrNotEmpty, "the directory %q has snapshots, which must be deleted first", dir.name)
	} else if err != nil {
		return err
	}
	var who permission.Caller
	who.UID, who.GID, who.Groups = r.c.masters.Users().As(r.c.caller.GetUid(), r.c.caller.GetGid(), r.c.caller.GetGroups())
	parent := permissionsOf(&dir.Attr)
	forbidden := func(e *FileInfo) bool {
		if r.lenient && dir.Attr.UID == who.UID {
			return false
		}
		return namespace.CheckRemove(who, dir.Attr.Inode, parent, permissionsOf(&e.Attr)) != nil
	}
	return r.each(ctx, at, func(e *FileInfo) bool { return e.IsDir() || forbidden(e) }, func(ctx context.Context, e *FileInfo) error {
		// The leader has the last word, and only it knows whether an unreadable directory is empty.
		if forbidden(e) || namespace.Check(who, e.Attr.Inode, permissionsOf(&e.Attr), permission.Read|permission.Exec) != nil {
			if err := r.dryRun(ctx, at, e.name); !errors.Is(err, dfserr.ErrNotEmpty) {
				return err
			}
		}
		if r.shallow {
			return nil
		}
		if err := r.check(ctx, e); !dfserr.IsGone(err) {
			return err
		}
		return nil
	})
}

// dryRun returns the error that the removal of one name would give. Its batch removes the name
// twice, so it always fails and changes nothing.
func (r removal) dryRun(ctx context.Context, dir *dfsv1.Ref, name string) error {
	remove := &dfsv1.BatchChange{Change: &dfsv1.BatchChange_Remove{Remove: &dfsv1.RemoveRequest{Parent: dir, Name: []byte(name)}}}
	req := &dfsv1.BatchRequest{Changes: []*dfsv1.BatchChange{remove, remove}}
	if err := mutate(ctx, r.c, dfsv1.MasterClient.Batch, req, &req.Header); !dfserr.IsGone(err) {
		return err
	}
	return nil
}
