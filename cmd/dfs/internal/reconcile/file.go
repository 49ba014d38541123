package reconcile

import (
	"context"
	"errors"

	"golang.org/x/sync/errgroup"

	"dfs/client"
	"dfs/cmd/dfs/internal/cli"
	"dfs/internal/dfserr"
)

// This file handles everything but directories. A renamed file is a new link and a removed name.

// sharedFile is a file with several names. The first that the walk reaches chooses its inode.
type sharedFile struct {
	done chan struct{} // closed when the other fields are set
	live *client.Attr
	err  error

	late   bool     // it waits for patchLate
	others []*entry // guarded by walk.mu: its further names, if it is late
}

// file puts an equal file under e's name. If it must replace an inode with several names, that
// takes a further walk, because the diffs may not lead to all of them.
func (w *walk) file(ctx context.Context, e *entry) error {
	if w.Isolate != nil && (e.unequal || w.isDamaged(e.paired) || w.isDamaged(e.live)) && w.lossAtSource(ctx, e) == certain {
		return client.ErrSourceUnreadable // an attempt would wait in vain, in every round
	}
	if e.unequal && e.from.Nlink > 1 && !w.recreate[e.from.Inode] { // the pair may have split its names
		w.refuse(e)
		return w.withdraw(ctx, failure{entry: e})
	}
	err := w.anyName(ctx, e)
	switch {
	case !needsNewInode(err), w.recreate[e.from.Inode]:
		return err
	case e.from.Nlink == 1:
		return w.create(ctx, e)
	}
	w.refuse(e)
	return w.vacate(ctx, e)
}

// refuse leaves a file to the next walk, which gives all its names a new inode.
func (w *walk) refuse(e *entry) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.refused[e.from.Inode] = true
}

// needsNewInode reports whether an error says that no round can change a file. Either it also has a
// name outside the copy, or it has lost a chunk, and perhaps its length with that.
func needsNewInode(err error) bool {
	return errors.Is(err, client.ErrReadOnly) || errors.Is(err, client.ErrCopyUnreadable) ||
		errors.Is(err, dfserr.ErrLengthUnknown) && !errors.Is(err, client.ErrSourceUnreadable)
}

// anyName gives e the same inode as the file's other names.
func (w *walk) anyName(ctx context.Context, e *entry) error {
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
	err := w.link(ctx, e, f.live)
	if f.late && err == nil {
		w.mu.Lock()
		defer w.mu.Unlock()
		f.others = append(f.others, e)
	}
	return err
}

// firstName chooses a file's inode: that of the pair, else the one under its name, else a new one.
func (w *walk) firstName(ctx context.Context, e *entry) error {
	if w.recreate[e.from.Inode] {
		return w.create(ctx, e)
	}
	switch found, err := w.fetchFile(ctx, e); {
	case err != nil:
		return err
	case found:
		return w.updatePaired(ctx, e)
	case !e.reusable(), w.isDamaged(e.live), !w.claim(e.live):
		return w.create(ctx, e)
	case w.same(e.namesake, e.live):
		e.touched = e.namesake
	}
	switch {
	case e.isNew && w.TrustNew && !e.verify && finished(e.from, e.live):
		return nil
	case e.live.Nlink > 1 && e.live.Mode.IsRegular():
		e.paired = nil
		return w.patchLater(ctx, e)
	}
	return w.patch(ctx, e, nil)
}

// reusable reports whether the file under e's name may become the copy of another one. A patch
// keeps the chunk size, on which the readers of records depend.
func (e *entry) reusable() bool {
	return sameKind(e.from, e.live) && e.from.ChunkSize == e.live.ChunkSize && (e.isNew || e.replaced && e.from.SameAccess(e.live))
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
	if w.isDamaged(e.paired) {
		return false, nil
	}
	if w.same(e.paired, e.live) {
		if found = w.claim(e.live); found {
			e.touched = e.paired
		}
		return found, nil
	}
	if e.paired == nil || e.paired.Nlink == 1 && w.lostInCopy(e.oldPath) {
		return false, nil
	}
	live, err := w.inodes.GetAttr(ctx, w.inodes.LiveInode(e.paired.Inode))
	if dfserr.IsGone(err) || err == nil && (live.Nlink == 0 || !w.claim(&live)) {
		return false, nil
	} else if err != nil {
		return false, err
	}
	w.claimed.Store(live.Inode, nil) // it is about to have several names
	if e.touched = e.paired; w.changed(e) {
		err = w.hide(ctx, &live)
	}
	if err == nil {
		err = w.link(ctx, e, &live)
	}
	if errors.Is(err, client.ErrReadOnly) && e.from.Nlink == 1 { // an earlier run may have begun its replacement
		return false, nil
	}
	return err == nil, err
}

// changed reports whether either side may have changed the file that e has in the pair.
func (w *walk) changed(e *entry) bool {
	own := w.inodes.LiveInode(e.paired.Inode)
	return e.unequal || w.sourceModified[w.Source.Client.Inodes().LiveInode(e.from.Inode)] || w.copyModified[own] || w.lostInCopy(e.oldPath)
}

// updatePaired brings an inode of the pair up to date.
func (w *walk) updatePaired(ctx context.Context, e *entry) error {
	switch changed := w.changed(e); {
	case !changed && !e.verify:
		return nil
	case !changed:
		return w.verifyUnchanged(ctx, e)
	case e.live.Nlink == 1 || !e.live.Mode.IsRegular():
		return w.patchPaired(ctx, e)
	}
	return w.patchLater(ctx, e)
}

// patchLater makes a file with several names wait for patchLate, because the others may still be
// open to users who may not see the new data.
func (w *walk) patchLater(ctx context.Context, e *entry) error {
	if err := w.hide(ctx, e.live); err != nil {
		return err
	}
	if f, shared := w.files.Load(e.from.Inode); shared {
		f.(*sharedFile).late = true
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
		g.Go(func() error { return cli.Explain(w.shown(e), w.patchShared(ctx, e)) })
	}
	return g.Wait()
}

// patchShared patches one of those files. If that fails, all its names fail.
func (w *walk) patchShared(ctx context.Context, e *entry) error {
	cause := w.patchPaired(ctx, e)
	if needsNewInode(cause) {
		w.refuse(e)
		return nil
	}
	names := []*entry{e}
	if f, shared := w.files.Load(e.from.Inode); shared {
		names = append(names, f.(*sharedFile).others...)
	}
	for _, name := range names {
		if err := w.isolate(ctx, name, cause); err != nil {
			return err
		}
	}
	return nil
}

// patchPaired patches a file, and skips the chunks that neither side has changed since the pair.
func (w *walk) patchPaired(ctx context.Context, e *entry) error {
	if e.verify || e.unequal || e.paired == nil || e.paired.Chunks == 0 {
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
			err = w.rename(ctx, w.lot.live, w.lotName(e.live, e.name), e.dir.live, e.name)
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
