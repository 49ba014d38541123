package reconcile

import (
	"context"
	"errors"
	"iter"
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

	paired   *client.Attr // the counterpart of from in the copy's snapshot of the pair, or nil
	oldPath  string       // of paired
	inPair   bool         // oldPath is valid, even if paired is nil
	namesake *client.Attr // what had the name in that snapshot, or nil
	touched  *client.Attr // paired or namesake, if the walk may have changed its live inode for this entry
	// replaced says that the source has replaced the file live, which no other name needs.
	replaced bool
	unequal  bool // the pair's snapshots may differ here
	verify   bool // the job's Verification covers it
}

// path returns the entry's path in the target.
func (e *entry) path() string {
	if e.dir == nil {
		return ""
	}
	return path.Join(e.dir.path(), e.name)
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

// forNames calls do concurrently for each name, and returns the first error.
func (w *walk) forNames(ctx context.Context, names iter.Seq[string], do func(context.Context, string) error) error {
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	var g errgroup.Group
	for _, name := range slices.Sorted(names) {
		if ctx.Err() != nil {
			break
		}
		_ = w.slots.Run(g.Go, func() error {
			if err := do(ctx, name); err != nil {
				cancel(err)
			}
			return nil
		})
	}
	_ = g.Wait() // the context has the error
	return context.Cause(ctx)
}

// each is forNames for entries of dir, whose listing is live. Its error names the entry.
func (w *walk) each(ctx context.Context, dir *entry, names, live listing, do func(context.Context, *entry) error) error {
	return w.forNames(ctx, maps.Keys(names), func(ctx context.Context, name string) error {
		e := &entry{dir: dir, name: name, live: live[name], isNew: w.isNew(dir, live[name])}
		err := do(ctx, e)
		if err == nil || isNamed(err) {
			return err
		}
		return cli.Explain(w.shown(e), err)
	})
}

func isNamed(err error) bool {
	_, named := errors.AsType[*cli.OperandError](err)
	return named
}

// diffsSuffice reports whether e can differ from the target only where e.change says.
func (w *walk) diffsSuffice(e *entry) bool {
	return !e.verify && !e.unequal && len(w.recreate) == 0 && w.same(e.paired, e.live)
}

// read returns those entries of one of dir's three versions that the walk must look at.
func (w *walk) read(ctx context.Context, dir *entry, c *client.Client, version *client.Attr) (listing, error) {
	switch {
	case !w.diffsSuffice(dir):
		return list(ctx, c, version)
	case dir.change == nil:
		return nil, nil
	}
	return w.listSome(ctx, c, version, dir.change.entries)
}

// fill makes the entries of a directory equal to the target's.
func (w *walk) fill(ctx context.Context, dir *entry) error {
	wanted, err := w.read(ctx, dir, w.Source.Client, dir.from)
	if err != nil {
		return err
	}
	paired, err := w.read(ctx, dir, w.Copy.Client, dir.paired)
	if err != nil {
		return err
	}
	live, err := w.read(ctx, dir, w.Copy.Client, dir.live)
	if err != nil {
		return err
	}
	if dir.dir == nil {
		delete(live, w.lot.name)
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
		e.verify = w.Verify.admit(w.Source.Client.Inodes(), e)
		switch err := w.findPaired(ctx, e, paired[e.name]); {
		case err != nil:
			return err
		case e.change == nil && w.diffsSuffice(e):
			return nil
		case e.from.Mode.IsDir():
			return w.isolate(ctx, e, w.directory(ctx, e))
		}
		return w.isolate(ctx, e, w.file(ctx, e))
	})
}

// findPaired fills in what the pair says about e. namesake had its name there, and may be nil.
func (w *walk) findPaired(ctx context.Context, e *entry, namesake *client.Attr) (err error) {
	e.paired, e.namesake, e.oldPath, e.inPair = namesake, namesake, path.Join(e.dir.oldPath, e.name), e.dir.inPair
	if e.dir.change != nil {
		e.change = e.dir.change.entries[e.name]
	}
	if e.change != nil && e.change.newName {
		e.replaced = w.same(namesake, e.live) && namesake.Nlink == 1 && e.live.Nlink == 1 && w.sourceRenamed[e.oldPath] == ""
		if e.paired, e.oldPath, e.inPair = nil, e.change.oldPath, e.change.oldPath != ""; e.inPair {
			e.paired, err = w.copyPair.find(ctx, e.oldPath)
		}
	}
	// Under an outdated name, the pair may have another file, whose other names must not change.
	e.unequal = e.inPair && covers(w.unequal, e.oldPath)
	if !sameKind(e.from, e.paired) || e.unequal && !e.from.Mode.IsDir() && (e.paired.Nlink > 1 || e.paired.ChunkSize != e.from.ChunkSize) {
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
		if err = w.fetchDir(ctx, e); hasSnapshots(err) { // it cannot enter a trash, but its entries can
			e.live = nil
			err = w.create(ctx, e)
		}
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
		w.wrote(e)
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
		w.wrote(e)
	}
	return err
}

// wrote counts a file that the walk has created or changed, and names it if that was a repair.
func (w *walk) wrote(e *entry) {
	if w.written.Add(1); e.verify && w.Pair != nil && !e.unequal || w.isDamaged(e.paired) {
		w.repaired.Add(1)
		w.Notify("Repaired %s.", w.shown(e))
	}
}
