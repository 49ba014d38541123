package reconcile

import (
	"context"
	"errors"

	"golang.org/x/sync/errgroup"

	"dfs/client"
	"dfs/cmd/dfs/internal/cli"
)

// This file handles everything but directories. A renamed file is a new link and a removed name.

// sharedFile is a file with several names. The first that the walk reaches chooses its inode.
type sharedFile struct {
	done chan struct{} // closed when the other fields are set
	live *client.Attr
	err  error
}

// file puts an equal file under e's name.
func (w *walk) file(ctx context.Context, e *entry) error {
	if e.from.Nlink == 1 {
		return w.firstName(ctx, e)
	}
	stored, known := w.files.LoadOrStore(e.from.Inode, &sharedFile{done: make(chan struct{})})
	f := stored.(*sharedFile)
	if !known {
		defer close(f.done)
		if f.err = w.firstName(ctx, e); f.err != nil && ctx.Err() != nil {
			f.err = context.Cause(ctx) // the other names must not hide the first error
		}
		f.live = new(client.Attr)
		if f.err == nil {
			*f.live = *e.live // a pointer would keep its whole listing in memory
		}
		return f.err
	}
	if <-f.done; f.err != nil {
		return f.err
	}
	return w.link(ctx, e, f.live)
}

// firstName chooses a file's inode: that of the pair, else the one under its name, else a new one.
func (w *walk) firstName(ctx context.Context, e *entry) error {
	switch found, err := w.fetchFile(ctx, e); {
	case err != nil:
		return err
	case found:
		return w.updatePaired(ctx, e)
	case !sameKind(e.from, e.live), !e.isNew && (!e.replaced || !e.from.SameAccess(e.live)), !w.claim(e.live):
		return w.create(ctx, e)
	case e.isNew && w.TrustNew && !w.Verify && finished(e.from, e.live):
		return nil
	}
	return w.orReplace(ctx, e, w.patch(ctx, e, nil))
}

// finished reports whether an earlier run has completed a file that it has created as a copy of
// from. A Patcher sets the time only after it has synced the data.
func finished(from, live *client.Attr) bool {
	return from.Mtime.Equal(live.Mtime) && from.Size == live.Size && from.Flags == live.Flags && from.Xattrs == live.Xattrs &&
		from.SameAccess(live) && !live.BeingWritten
}

// claim reserves a live inode for one of the source's. It fails if another has come first.
func (w *walk) claim(live *client.Attr) bool {
	if live.Nlink == 1 {
		return true
	}
	_, taken := w.claimed.LoadOrStore(live.Inode, nil)
	return !taken
}

// fetchFile gives e's name to the inode of the pair, if the copy still has that.
func (w *walk) fetchFile(ctx context.Context, e *entry) (found bool, err error) {
	if w.same(e.paired, e.live) {
		return w.claim(e.live), nil
	}
	if e.paired == nil || e.paired.Nlink == 1 && w.lostInCopy(e.oldPath) {
		return false, nil
	}
	live, err := w.inodes.GetAttr(ctx, w.inodes.LiveInode(e.paired.Inode))
	if cli.IsGone(err) || err == nil && (live.Nlink == 0 || !w.claim(&live)) {
		return false, nil
	} else if err != nil {
		return false, err
	}
	if w.changed(e) {
		err = w.hide(ctx, &live)
	}
	if err == nil {
		err = w.link(ctx, e, &live)
	}
	if errors.Is(err, client.ErrReadOnly) && live.Nlink == 1 && w.lostInCopy(e.oldPath) { // its last name has left the copy
		return false, nil
	}
	return err == nil, err
}

// changed reports whether either side may have changed the file that e has in the pair.
func (w *walk) changed(e *entry) bool {
	own := w.inodes.LiveInode(e.paired.Inode)
	return w.sourceModified[w.Source.Client.Inodes().LiveInode(e.from.Inode)] || w.copyModified[own] || w.lostInCopy(e.oldPath)
}

// updatePaired brings an inode of the pair up to date. One with other names must wait, because
// those may still be open to users who may not see the new data.
func (w *walk) updatePaired(ctx context.Context, e *entry) error {
	switch changed := w.changed(e); {
	case !changed && !w.Verify:
		return nil
	case !changed || e.live.Nlink == 1 || !e.live.Mode.IsRegular():
		return w.orReplace(ctx, e, w.patchPaired(ctx, e))
	}
	if err := w.hide(ctx, e.live); err != nil {
		return w.orReplace(ctx, e, err)
	}
	w.mu.Lock()
	defer w.mu.Unlock()
	w.latePatches = append(w.latePatches, e)
	return nil
}

// patchLate patches the files that have waited until all names are final.
func (w *walk) patchLate(ctx context.Context) error {
	g, ctx := errgroup.WithContext(ctx)
	g.SetLimit(1 + cap(w.slots))
	for _, e := range w.latePatches {
		g.Go(func() error { return cli.Explain(w.shown(e), w.patchPaired(ctx, e)) })
	}
	return g.Wait()
}

// patchPaired patches an inode of the pair, and skips the chunks that neither side has changed.
func (w *walk) patchPaired(ctx context.Context, e *entry) error {
	if w.Verify || e.paired.Chunks == 0 {
		return w.patch(ctx, e, nil)
	}
	old, err := w.sourcePair.find(ctx, e.oldPath)
	if err != nil {
		return err
	}
	if !sameKind(e.from, old) {
		return w.patch(ctx, e, nil)
	}
	return w.patch(ctx, e, &client.PatchBase{From: old, To: e.paired})
}

// orReplace returns the result of changing a file, but replaces one that cannot change because it
// also has a name outside the copy.
func (w *walk) orReplace(ctx context.Context, e *entry, err error) error {
	if errors.Is(err, client.ErrReadOnly) && e.live.Nlink > 1 { // it differs, so the walk visits all its names
		w.flags.Delete(e.live.Inode)
		return w.create(ctx, e)
	}
	return err
}

// link gives e's name to a live file.
func (w *walk) link(ctx context.Context, e *entry, file *client.Attr) error {
	if e.live != nil && e.live.Inode == file.Inode {
		return nil
	}
	if err := w.vacate(ctx, e); err != nil {
		return err
	}
	if err := w.unprotect(ctx, file); err != nil {
		return err
	}
	linked, err := w.inodes.Link(ctx, client.Caller{}, file.Inode, e.dir.live.Inode, []byte(e.name))
	switch {
	case errors.Is(err, client.ErrTooManyLinks):
		w.mu.Lock()
		defer w.mu.Unlock()
		w.lateLinks, linked = append(w.lateLinks, e), *file
	case errors.Is(err, client.ErrReadOnly):
		return &cli.OperandError{Path: w.shown(e), Text: cli.Describe(err) + "; if the file has a hard link outside the copy, remove that", Err: err}
	case err != nil:
		return err
	}
	e.live = &linked
	w.moved.Add(1)
	return nil
}

// linkLate makes the links that had to wait until their files had lost their old names.
func (w *walk) linkLate(ctx context.Context) error {
	for _, e := range w.lateLinks {
		_, err := w.inodes.Link(ctx, client.Caller{}, e.live.Inode, e.dir.live.Inode, []byte(e.name))
		if errors.Is(err, client.ErrTooManyLinks) && w.lot.live != nil {
			err = w.rename(ctx, w.lot.live, lotName(e.live.Inode), e.dir.live, e.name)
		}
		if err == nil {
			err = w.patch(ctx, e.dir, nil)
		}
		if err != nil {
			return cli.WithPath(w.shown(e), err)
		}
	}
	return nil
}
