package synccmd

import (
	"cmp"
	"context"
	"io/fs"
	"slices"
	"sync"

	"dfs/cmd/dfs/internal/cli"
	"dfs/cmd/dfs/internal/transfer"
)

// Sync merges the listings of a source directory and its destination, which are in byte order. It
// first deletes, so that the space is free for the copies, and sets the directory's own attributes
// last. It holds only the listings of the directories that are in progress.

// ownerAccess is what the owner needs to change the entries of a directory.
const ownerAccess fs.FileMode = 0o700

// syncedDir is a destination directory that is in progress. The parent of the root is nil.
type syncedDir struct {
	transfer.DestDir
	path    []string       // the names that lead to it from the root
	pending sync.WaitGroup // the work on its entries
	changes *change        // if the run follows a diff
	only    pathSet        // in a retry, the entries to visit; nil for all
	// mountPoint is this directory, or the one above it, at which the walk has left the root's
	// mount.
	mountPoint string
	broken     []string // the names that could not be examined
	writable   bool     // its mode is no longer the listed one, and lets its owner change it
	unlock     sync.Once
	changed    bool // its entries have changed; valid once pending is done
}

// subdir returns the syncedDir for an entry of d, or for the root if d is nil.
func (d *syncedDir) subdir(name string, dir transfer.DestDir) *syncedDir {
	sub := &syncedDir{DestDir: dir, path: d.pathOf(name)}
	if d != nil {
		sub.mountPoint = d.mountPoint
	}
	return sub
}

// pathOf returns the path of an entry of d. If d is nil, the entry is the root.
func (d *syncedDir) pathOf(name string) []string {
	if d == nil {
		return nil
	}
	return append(slices.Clip(d.path), name)
}

// change runs a change of an entry of dir, unless the run is only a plan, and reports it. A
// read-only directory is writable from then until it is finished.
func (s *syncJob) change(ctx context.Context, dir *syncedDir, a action, do func() error) error {
	if err := ctx.Err(); err != nil {
		return err
	}
	if !s.plan {
		dir.prepareChange(ctx)
		if err := do(); err != nil {
			if a.Action == "copy" && transfer.IsNotKept(err) { // it has its bytes
				s.report(a)
			}
			return cli.WithPath(a.Path, err)
		}
	}
	s.report(a)
	return nil
}

// prepareChange runs before an entry of d changes. d may be nil.
func (d *syncedDir) prepareChange(ctx context.Context) {
	if d != nil {
		d.unlock.Do(func() {
			if d.changed = true; !d.writable {
				makeWritable(ctx, d.Self())
			}
		})
	}
}

// makeWritable lets the owner change a directory, and reports whether that took a new mode. If it
// fails and that matters, the change fails and says why.
func makeWritable(ctx context.Context, e transfer.DestEntry) bool {
	mode := e.Info().Mode
	return mode.IsDir() && mode&ownerAccess != ownerAccess && e.Chmod(ctx, mode|ownerAccess) == nil
}

// start runs the work on one entry of dir concurrently. A plan is sequential, so that it prints in
// order, and so is a retry, so that its files do not compete for a quota.
func (s *syncJob) start(ctx context.Context, dir *syncedDir, one func() error) {
	if s.plan || s.retrying {
		s.fail(ctx, one())
		return
	}
	dir.pending.Add(1)
	s.Spawn(func() error {
		defer dir.pending.Done()
		s.fail(ctx, one())
		return nil
	})
}

// descend is like start for a subdirectory. If all walkers are busy, the caller does the work.
func (s *syncJob) descend(ctx context.Context, dir *syncedDir, walk func() error) {
	start := func(walk func() error) { dir.pending.Go(func() { s.fail(ctx, walk()) }) }
	s.fail(ctx, s.walkers.Run(start, walk))
}

// fail reports and counts a failure. A fatal one ends the run.
func (s *syncJob) fail(ctx context.Context, err error) {
	if err == nil || ctx.Err() != nil {
		return
	}
	s.totals.failed.Add(1)
	switch {
	case transfer.Fatal(err):
		s.abort(err)
	case transfer.IsNotKept(err): // it fails the command only after the record is written
		s.lacksAttributes.Store(true)
		s.sh.Notify("%s: %s", s.sh.As, cli.FirstLine(err.Error()))
	case !s.silent || s.rollback:
		s.sh.Fail(err)
	}
}

func isDir(e transfer.DestEntry) bool { return e.Exists() && e.Info().Mode.IsDir() }

// isSpecial reports whether a mode is that of a fifo, a socket or a device.
func isSpecial(mode fs.FileMode) bool { return mode.Type()&^(fs.ModeDir|fs.ModeSymlink) != 0 }

// open opens and lists an existing destination directory.
func (s *syncJob) open(ctx context.Context, parent *syncedDir, dst transfer.DestEntry) (*syncedDir, []transfer.DestEntry, error) {
	if s.from.Lineage[dst.ID()] {
		return nil, nil, cli.Failuref(dst.Shown(), "skipped because it contains the source")
	}
	opened, err := dst.OpenDir()
	if err != nil {
		return nil, nil, cli.WithPath(dst.Shown(), err)
	}
	dir := parent.subdir(dst.Base(), opened)
	if parent == nil {
		s.rootMount = dir.Mount()
	} else if dir.mountPoint == "" && !s.rootMount.MayDeleteOn(dir.Mount()) {
		dir.mountPoint = dst.Shown()
	}
	entries, err := dir.Entries(ctx, transfer.ExcludedIn(s.excluded, dir.path), func(name string, err error) {
		if dir.broken = append(dir.broken, name); !s.retrying {
			s.fail(ctx, err)
		}
	})
	if err != nil {
		dir.Close()
		return nil, nil, cli.WithPath(dst.Shown(), err)
	}
	if len(s.hidden) > 0 {
		entries = slices.DeleteFunc(entries, func(e transfer.DestEntry) bool { return s.hidden[entryID{dst.ID(), e.Base()}] })
	}
	return dir, entries, nil
}

// syncTree makes the root dst a copy of the directory src.
func (s *syncJob) syncTree(ctx context.Context, src transfer.Source, dst transfer.DestEntry) {
	if s.root = dst; len(s.renames) > 0 {
		defer func() { s.fail(ctx, s.closeLot(ctx, src)) }()
		err := s.park(ctx, dst)
		if err == nil {
			dst, err = dst.Refreshed(ctx)
		}
		if err != nil {
			s.fail(ctx, cli.WithPath(dst.Shown(), err))
			return
		}
	}
	s.fail(ctx, s.syncDir(ctx, nil, src, dst))
	s.retryRefused(ctx, src, dst)
}

// syncDir makes dst, which is an entry of parent, a copy of the directory src.
func (s *syncJob) syncDir(ctx context.Context, parent *syncedDir, src transfer.Source, dst transfer.DestEntry) error {
	if s.to.Lineage[s.IDOf(src)] {
		return cli.Failuref(src.Shown(), "skipped because it contains the destination")
	}
	var (
		dir     *syncedDir
		there   []transfer.DestEntry
		dstErr  error
		listing sync.WaitGroup
	)
	if isDir(dst) {
		listing.Go(func() { dir, there, dstErr = s.open(ctx, parent, dst) })
	}
	only := s.retries
	if parent != nil {
		only = parent.only[dst.Base()]
	}
	complete := true
	items, err := transfer.ListSource(ctx, src, transfer.ExcludedIn(s.excluded, parent.pathOf(dst.Base())), func(err error) {
		if complete = false; only == nil {
			s.fail(ctx, err)
		}
	})
	listing.Wait()
	defer func() {
		if dir != nil {
			dir.Close()
		}
	}()
	if err = cmp.Or(cli.WithPath(src.Shown(), err), dstErr); err == nil && parent == nil && complete && !s.retrying {
		err = s.checkDeletion(src, items, there)
	}
	if err == nil && dir == nil {
		dir, err = s.createDir(ctx, parent, src, dst)
	}
	if err != nil {
		return err
	}
	if dir.changes = s.changes; s.changes != nil && parent != nil {
		if dir.changes = parent.changes.entry(src.Base()); dir.changes == nil && s.recheck && isDir(dst) {
			dir.changes = &change{}
		}
	}
	dir.only = only
	if parent == nil && !s.plan && !s.retrying {
		s.Claim(ctx, dir.Self())
	}
	if !s.plan && !s.onlyDeletes && isDir(dst) {
		dir.writable = s.Cover(ctx, src, dir.Self(), items)
	}
	pairs, extra := s.merge(dir, items, there)
	if !s.deletes && len(extra) > 0 {
		var narrowed bool
		if src, narrowed = s.KeepClosed(src, dir.Self()); narrowed && !s.retrying {
			s.notify(dst.Shown(), "keeps narrower permissions than its source, because it has entries that the source lacks")
		}
	}
	switch {
	case s.retrying:
	case !s.deletes:
		s.noteLeftovers(ctx, dir, extra)
	case complete:
		s.deleteEntries(ctx, dir, extra)
	case len(extra) > 0:
		s.notify(dst.Shown(), "deleting nothing here, because a part of the source could not be read")
	}
	for _, p := range pairs {
		if ctx.Err() == nil {
			s.syncEntry(ctx, dir, p.src, p.dst)
		}
	}
	dir.pending.Wait()
	switch {
	case ctx.Err() != nil:
		return ctx.Err()
	case s.onlyDeletes, s.plan && !isDir(dst):
		return nil
	case dir.changed || !isDir(dst):
		return cli.WithPath(dst.Shown(), dir.Self().Update(ctx, src))
	}
	_, err = s.syncAttributes(ctx, src, dir.Self())
	return err
}

// createDir creates dst, in place of a file or link if there is one.
func (s *syncJob) createDir(ctx context.Context, parent *syncedDir, src transfer.Source, dst transfer.DestEntry) (*syncedDir, error) {
	dir := parent.subdir(dst.Base(), dst.Removed().PlannedDir())
	if err := s.checkNotNewer(ctx, parent, src, dst); err != nil {
		return nil, err
	}
	if dst.Exists() {
		if err := s.deleteOne(ctx, parent, dst); err != nil {
			return nil, err
		}
	}
	err := s.change(ctx, parent, action{Action: "mkdir", Path: dst.Shown()}, func() (err error) {
		dir.DestDir, err = dst.Removed().MakeDir(ctx, src.Info())
		return err
	})
	if err != nil {
		return nil, err
	}
	return dir, nil
}

// pair is a source and the name that it is copied to.
type pair struct {
	src transfer.Source
	dst transfer.DestEntry
}

// merge pairs the sources that are not excluded with their destinations. extra holds the entries of
// the destination that have no source.
func (s *syncJob) merge(dir *syncedDir, items []transfer.Source, there []transfer.DestEntry) (pairs []pair, extra []transfer.DestEntry) {
	for _, src := range items {
		name := src.Base()
		for len(there) > 0 && there[0].Base() < name {
			extra, there = append(extra, there[0]), there[1:]
		}
		var dst transfer.DestEntry
		if len(there) > 0 && there[0].Base() == name {
			dst, there = there[0], there[1:]
		} else {
			dst = dir.Within(name)
		}
		_, retried := dir.only[name]
		if (retried || dir.only == nil) && !s.excluded.Match(dir.path, name, src.Info().Mode.IsDir()) && !slices.Contains(dir.broken, name) {
			pairs = append(pairs, pair{src, dst})
		}
	}
	return pairs, append(extra, there...)
}

// syncEntry starts the work on one entry of dir.
func (s *syncJob) syncEntry(ctx context.Context, dir *syncedDir, src transfer.Source, dst transfer.DestEntry) {
	if (isDir(dst) || src.Info().Mode.IsDir()) && s.isTrash(ctx, dir.pathOf(dst.Base())) {
		if !s.rollback {
			s.notify(dst.Shown(), "skipped because it is a trash; -f includes it")
		}
		return
	}
	if s.changes != nil {
		switch c := dir.changes.entry(src.Base()); {
		case c == nil && src.Info().Mode.IsDir() && isDir(dst) && !s.retrying && !s.recheck:
			return
		case c != nil && c.move != nil && !c.move.arrived:
			arrived, done, err := s.arrive(ctx, dir, c.move, dst)
			if err != nil {
				s.fail(ctx, err)
				return
			}
			defer done()
			dst = arrived
		}
	}
	switch mode := src.Info().Mode; {
	case s.onlyDeletes && !s.plan && mode.IsDir() && !isDir(dst):
		if dst.Exists() {
			s.fail(ctx, s.deleteOne(ctx, dir, dst))
		}
	case mode.IsDir():
		s.descend(ctx, dir, func() error { return s.postpone(dir, src, s.syncDir(ctx, dir, src, dst)) })
	case isSpecial(mode) && !s.rollback:
		s.notify(src.Shown(), "skipped because it is a "+cli.TypeText(mode))
		s.totals.skipped.Add(1)
		if s.deletes && dst.Exists() && !isSpecial(dst.Info().Mode) { // its source is gone
			s.deleteEntries(ctx, dir, []transfer.DestEntry{dst})
		}
	case isDir(dst):
		if err := s.clearDir(ctx, dir, dst); err != nil {
			s.fail(ctx, err)
			return
		}
		s.start(ctx, dir, func() error { return s.postpone(dir, src, s.syncFile(ctx, dir, src, dst.Removed())) })
	default:
		s.start(ctx, dir, func() error { return s.postpone(dir, src, s.syncFile(ctx, dir, src, dst)) })
	}
}

// syncFile makes dst, which is no directory, a copy of the file or symbolic link src.
func (s *syncJob) syncFile(ctx context.Context, dir *syncedDir, src transfer.Source, dst transfer.DestEntry) error {
	if isSpecial(src.Info().Mode) { // a rollback restores it by other means
		return nil
	}
	if dst.Exists() && isSpecial(dst.Info().Mode) {
		if err := s.deleteOne(ctx, dir, dst); err != nil {
			return err
		}
		dst = dst.Removed()
	}
	if err := cmp.Or(s.checkNotNewer(ctx, dir, src, dst), s.checkRestorable(ctx, src, dst)); err != nil || s.onlyDeletes {
		return err
	}
	a := action{Action: "link", Path: dst.Shown()}
	if info := src.Info(); info.Mode.IsRegular() {
		a.Action, a.Bytes = "copy", info.Size
	}
	same, err := s.sameContents(ctx, dir, src, dst)
	if same && err == nil && s.changes != nil && !s.recheck && !s.suspect(dir, src) && s.sameListing(src, dst) {
		s.Progress.Skipped(a.Bytes)
		s.totals.skipped.Add(1)
		return nil // the diff would have it if its extended attributes had changed
	}
	if same && err == nil && dst.Info().Linked { // new attributes would also go to its other names
		same, err = s.sameAttributes(ctx, src, dst)
	}
	if err != nil {
		return err
	}
	if same {
		s.Progress.Skipped(a.Bytes)
		if same, err = s.syncAttributes(ctx, src, dst); same {
			s.totals.skipped.Add(1)
		}
		return err
	}
	if s.firstCopy(); dir == nil && !s.plan {
		s.prepareSingleFile(ctx, src, dst)
	}
	return s.change(ctx, dir, a, func() error { return s.store(ctx, dir, src, dst) })
}

// syncAttributes gives dst the attributes of src, and reports whether it had them already.
func (s *syncJob) syncAttributes(ctx context.Context, src transfer.Source, dst transfer.DestEntry) (same bool, err error) {
	if same, err = s.sameAttributes(ctx, src, dst); same || err != nil {
		return err == nil, err
	}
	return false, s.change(ctx, nil, action{Action: "update", Path: dst.Shown()}, func() error { return dst.Update(ctx, src) })
}
