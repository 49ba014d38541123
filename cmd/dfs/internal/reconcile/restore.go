package reconcile

import (
	"context"
	"io/fs"

	"dfs/client"
)

// restorer puts entries of the copy's snapshot back into the live tree, one after the other. It
// runs when all other names are final.
type restorer struct {
	*walk
	reverted map[client.InodeID]bool         // the live inodes that are as in the snapshot, and serve no other entry
	restored map[client.InodeID]*client.Attr // the live file for each file of the snapshot
	kept     map[string]bool                 // the former paths that have been restored
}

// version says what a name gets back.
type version struct {
	dir    *entry
	name   string
	old    *client.Attr // in the snapshot; nil if the name stays free
	hidden bool         // its former directories, or the target, may keep more users out
	keep   fs.FileMode  // the permissions that a hidden version keeps
}

// attr returns the attributes for a new inode of the version.
func (v version) attr() *client.Attr {
	a := unprotected(v.old)
	if v.hidden && (a.Mode.IsRegular() || a.Mode.IsDir()) {
		a.Mode, a.ACL = a.Mode.Type()|v.keep, ""
	}
	return a
}

// revert makes a file's live inode equal to old, its state in a snapshot.
func (w *walk) revert(ctx context.Context, old *client.Attr) error {
	live, from := &client.Attr{Inode: w.inodes.LiveInode(old.Inode)}, old
	if _, waits := w.flags.Load(live.Inode); waits {
		w.flags.Store(live.Inode, old.Flags)
		from = unprotected(old)
	}
	_, err := w.local.Patch(ctx, from, live, &client.PatchBase{From: old, To: old})
	return err
}

// undoPatch reverts the inode on which a failed entry has worked, under whichever names it has.
func (r *restorer) undoPatch(ctx context.Context, f failure) error {
	if f.touched == nil {
		return nil
	}
	r.reverted[r.inodes.LiveInode(f.touched.Inode)] = true
	return r.revert(ctx, f.touched)
}

// restore gives a name its version, and leaves the directory's attributes as in the target.
func (r *restorer) restore(ctx context.Context, v version) error {
	live, err := lookUp(ctx, r.Copy.Client, v.dir.live, v.name)
	if err != nil {
		return err
	}
	if !v.hidden {
		if stays, err := r.reuse(ctx, v.old, live); stays || err != nil {
			return err
		}
	}
	// The walk has visited the directory, so it is unprotected.
	if err := r.vacate(ctx, &entry{dir: v.dir, name: v.name, live: live, isNew: r.isNew(v.dir, live)}); err != nil {
		return err
	}
	if v.old != nil {
		if err := r.put(ctx, v, r.lot.live, r.lotName(v.old, v.name)); err != nil {
			return err
		}
	}
	return r.patch(ctx, v.dir, nil)
}

// reuse reports whether live is the inode of the file old, and stands for no other entry. If so, it
// undoes what earlier runs have written.
func (r *restorer) reuse(ctx context.Context, old, live *client.Attr) (bool, error) {
	if !r.same(old, live) || live.Mode.IsDir() {
		return false, nil
	}
	if _, taken := r.claimed.Load(live.Inode); taken && !r.reverted[live.Inode] {
		return false, nil
	}
	done := r.reverted[live.Inode]
	r.reverted[live.Inode] = true
	if r.restored[old.Inode] = live; !done && (r.copyModified[live.Inode] || r.Pair == nil && !r.isDamaged(live)) {
		return true, r.revert(ctx, old)
	}
	return true, nil
}

// put gives a free name its version. The inode may be waiting as parkedAs in the directory parkedIn
// of the lot. Otherwise put copies it from the snapshot.
func (r *restorer) put(ctx context.Context, v version, parkedIn *client.Attr, parkedAs string) error {
	parked, err := lookUp(ctx, r.Copy.Client, parkedIn, parkedAs)
	if err != nil {
		return err
	}
	if v.old.Mode.IsDir() {
		return r.putDir(ctx, v, parked)
	}
	if _, err := r.reuse(ctx, v.old, parked); err != nil {
		return err
	}
	file := r.restored[v.old.Inode]
	if file == nil || v.hidden && (v.old.Nlink > 1 || file.Nlink > 1) { // its other names must stay open
		_, err := r.copyOld(ctx, v)
		return err
	}
	live, err := r.inodes.GetAttr(ctx, file.Inode)
	if err == nil && v.hidden {
		err = r.limit(ctx, &live, v.keep)
	}
	if err != nil {
		return err
	}
	return r.link(ctx, &entry{dir: v.dir, name: v.name}, &live)
}

// putDir makes a new directory, because the walk may have taken entries out of the parked one.
func (r *restorer) putDir(ctx context.Context, v version, parked *client.Attr) error {
	entries, err := list(ctx, r.Copy.Client, v.old)
	if err != nil {
		return err
	}
	dir, err := r.copyOld(ctx, v)
	if err != nil {
		return err
	}
	for name, old := range entries {
		if err := r.put(ctx, version{dir: dir, name: name, old: old}, parked, name); err != nil {
			return err
		}
	}
	_, err = r.local.Patch(ctx, v.attr(), dir.live, nil)
	return err
}

// copyOld makes a new inode for a version. It can have the size and the time of the target's file,
// so no later run may trust those.
func (r *restorer) copyOld(ctx context.Context, v version) (_ *entry, err error) {
	if r.TrustNew {
		if err := r.Isolate.Distrust(ctx); err != nil {
			return nil, err
		}
		r.TrustNew = false
	}
	e := &entry{dir: v.dir, name: v.name, from: v.old}
	if e.live, err = r.local.Create(ctx, v.attr(), v.dir.live, v.name); err != nil {
		return nil, err
	}
	if r.protectLater(e); !v.hidden {
		r.restored[v.old.Inode] = e.live
	}
	return e, nil
}
