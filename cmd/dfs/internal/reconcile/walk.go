package reconcile

import (
	"context"
	"errors"
	"maps"
	"path"
	"slices"

	"golang.org/x/sync/errgroup"

	"dfs/client"
	"dfs/cmd/dfs/internal/cli"
)

// The walk goes down the target. The pair says which inode of the copy belongs under each name, so
// the walk never repeats a rename: it fetches that inode from wherever it is now.

// entry is one name, in the target and in the live copy.
type entry struct {
	dir    *entry // nil for the root
	name   string
	change *change      // nil if the diffs have nothing at or below it
	from   *client.Attr // in the target; nil if that lacks the name
	live   *client.Attr // what has the name in the copy; nil if it is free
	isNew  bool         // the pair lacks live

	paired  *client.Attr // the counterpart of from in the copy's snapshot of the pair, or nil
	oldPath string       // of paired
	// replaced says that the source has replaced the file live, which no other name needs.
	replaced bool
}

func (w *walk) shown(e *entry) string {
	if e.dir == nil {
		return w.Copy.Shown
	}
	return w.shown(e.dir) + "/" + e.name
}

// same reports whether a live inode is that of a snapshot of the copy. Either may be nil.
func (w *walk) same(paired, live *client.Attr) bool {
	return paired != nil && live != nil && w.inodes.LiveInode(paired.Inode) == live.Inode
}

// each calls do concurrently for the names in dir. live is its listing. It returns the first error.
func (w *walk) each(ctx context.Context, dir *entry, names, live listing, do func(context.Context, *entry) error) error {
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	var g errgroup.Group
	for _, name := range slices.Sorted(maps.Keys(names)) {
		if ctx.Err() != nil {
			break
		}
		e := &entry{dir: dir, name: name, live: live[name], isNew: w.isNew(dir, live[name])}
		_ = w.slots.Run(g.Go, func() error {
			err := do(ctx, e)
			if _, named := errors.AsType[*cli.OperandError](err); named {
				cancel(err)
			} else if err != nil {
				cancel(cli.Explain(w.shown(e), err))
			}
			return nil
		})
	}
	_ = g.Wait() // the context has the error
	return context.Cause(ctx)
}

// fill makes the entries of a directory equal to the target's.
func (w *walk) fill(ctx context.Context, dir *entry) error {
	wanted, err := list(ctx, w.Source.Client, dir.from)
	if err != nil {
		return err
	}
	paired, err := list(ctx, w.Copy.Client, dir.paired)
	if err != nil {
		return err
	}
	live, err := list(ctx, w.Copy.Client, dir.live)
	if err != nil {
		return err
	}
	if dir.dir == nil {
		w.findLot(dir, wanted, live)
	}
	prepare := w.hide
	if dir.from.SameAccess(dir.live) {
		prepare = w.unprotect
	}
	if err := prepare(ctx, dir.live); err != nil {
		return err
	}
	extra := maps.Clone(live)
	maps.DeleteFunc(extra, func(name string, _ *client.Attr) bool { return wanted[name] != nil })
	if err := w.each(ctx, dir, extra, live, w.vacate); err != nil {
		return err
	}
	return w.each(ctx, dir, wanted, live, func(ctx context.Context, e *entry) error {
		e.from = wanted[e.name]
		switch err := w.findPaired(ctx, e, paired[e.name]); {
		case err != nil:
			return err
		case e.change == nil && !w.Verify && len(w.recreate) == 0 && w.same(e.paired, e.live):
			return nil
		case e.from.Mode.IsDir():
			return w.directory(ctx, e)
		}
		return w.file(ctx, e)
	})
}

// findPaired fills in what the pair says about e. namesake had its name there, and may be nil.
func (w *walk) findPaired(ctx context.Context, e *entry, namesake *client.Attr) (err error) {
	e.paired, e.oldPath = namesake, path.Join(e.dir.oldPath, e.name)
	if e.dir.change != nil {
		e.change = e.dir.change.entries[e.name]
	}
	if e.change != nil && e.change.newName {
		e.replaced = w.same(namesake, e.live) && namesake.Nlink == 1 && e.live.Nlink == 1 && w.sourceRenamed[e.oldPath] == ""
		if e.paired, e.oldPath = nil, e.change.oldPath; e.oldPath != "" {
			e.paired, err = w.copyPair.find(ctx, e.oldPath)
		}
	}
	if !sameKind(e.from, e.paired) {
		e.paired = nil
	}
	return err
}

// sameKind reports whether a patch can make other, which may be nil, equal to from.
func sameKind(from, other *client.Attr) bool {
	return other != nil && from.Mode.Type() == other.Mode.Type() && from.Target == other.Target && from.Rdev == other.Rdev
}

// directory puts the right directory under e's name, and makes it equal to the target's.
func (w *walk) directory(ctx context.Context, e *entry) (err error) {
	switch {
	case w.same(e.paired, e.live):
	case e.paired != nil && !w.lostInCopy(e.oldPath):
		err = w.fetchDir(ctx, e)
	case !e.isNew || !e.live.Mode.IsDir():
		err = w.create(ctx, e)
	}
	if err != nil {
		return err
	}
	if err := w.fill(ctx, e); err != nil {
		return err
	}
	return w.patch(ctx, e, nil)
}

// create puts a new inode under e's name.
func (w *walk) create(ctx context.Context, e *entry) error {
	if err := w.vacate(ctx, e); err != nil {
		return err
	}
	made, err := w.patcher.Create(ctx, unprotected(e.from), e.dir.live, e.name)
	if err != nil {
		return err
	}
	if e.live, e.isNew = made, true; !made.Mode.IsDir() {
		w.written.Add(1)
	}
	w.protectLater(e)
	return nil
}

// patch makes e's live inode equal to the target's. base may be nil.
func (w *walk) patch(ctx context.Context, e *entry, base *client.PatchBase) error {
	from := e.from
	// A file whose names are final needs no change of flags, whose new ctime would delay its
	// coding.
	if _, waits := w.flags.Load(e.live.Inode); waits || from.Mode.IsDir() || from.Nlink > 1 || e.live.Nlink > 1 {
		if err := w.unprotect(ctx, e.live); err != nil {
			return err
		}
		w.protectLater(e)
		from = unprotected(from)
	}
	changed, err := w.patcher.Patch(ctx, from, e.live, base)
	if changed && !from.Mode.IsDir() {
		w.written.Add(1)
	}
	return err
}
