package synccmd

import (
	"context"
	"io/fs"
	"path"
	"slices"
	"strconv"
	"strings"

	"dfs/cmd/dfs/internal/cli"
	"dfs/cmd/dfs/internal/deletecheck"
	"dfs/cmd/dfs/internal/transfer"
)

// Renames can form cycles, and can lead out of deleted directories or into new ones. An incremental
// sync therefore first parks everything that was renamed in a temporary directory, and the walk
// takes each entry from there when it reaches the new name. What cannot be parked is copied.

// move is one rename in the source. Its paths are relative to the roots.
type move struct {
	from, to string
	kind     fs.FileMode
	change   *change        // of the new name
	shown    string         // the old name in the destination
	parent   deletecheck.ID // of that name; zero until the run tries to park it
	parked   string         // its name in the temporary directory
	arrived  bool           // it has its new name
}

// entryID identifies a name in the destination.
type entryID struct {
	dir  deletecheck.ID
	name string
}

// park moves the renamed entries of the destination out of the way, deepest first. A plan only
// hides them.
func (s *syncJob) park(ctx context.Context, root transfer.DestEntry) error {
	slices.SortFunc(s.renames, func(a, b *move) int { return strings.Compare(b.from, a.from) })
	for i, m := range s.renames {
		if s.excluded.MatchPath(m.from, m.kind.IsDir()) || s.excluded.MatchPath(m.to, m.kind.IsDir()) {
			continue
		}
		// The record says nothing about a trash, because runs skip it and its cluster empties it.
		if s.Guard.MayHoldTrash(ctx, s.to, strings.Split(m.from, "/")) || s.Guard.MayHoldTrash(ctx, s.to, strings.Split(m.to, "/")) {
			continue
		}
		m.parked = strconv.Itoa(i)
		switch parked, err := s.parkOne(ctx, root, m); {
		case ctx.Err() != nil || transfer.Fatal(err):
			return err
		case parked:
			// Patterns can exclude other entries of a directory under its new path.
			m.change.move, m.change.whole = m, m.kind.IsDir() && len(s.excluded.Patterns()) > 0
		case err != nil:
			s.sh.Env.Debugf("cannot rename %s: %v", m.from, err)
		}
	}
	return nil
}

func (s *syncJob) parkOne(ctx context.Context, root transfer.DestEntry, m *move) (parked bool, err error) {
	dir, e, err := reach(ctx, root, m.from)
	if err != nil {
		return false, err
	}
	defer dir.Close()
	if !e.Exists() || e.Info().Mode.Type() != m.kind {
		return false, nil
	}
	if s.excluded.DependsOnPlace() && s.holdsExcluded(ctx, e, strings.Split(m.from, "/")) {
		return false, nil // the new path might not protect those entries from deletion
	}
	if m.shown = e.Shown(); s.plan {
		s.hidden[entryID{dir.Self().ID(), e.Base()}] = true
		return true, nil
	}
	if s.stagingDir == nil {
		if err := s.createLot(ctx, root); err != nil {
			return false, err
		}
	}
	// The walk visits both directories, and restores their modes.
	makeWritable(ctx, dir.Self())
	makeWritable(ctx, e)
	m.parent = dir.Self().ID()
	err = e.MoveTo(ctx, s.stagingDir.Within(m.parked))
	return err == nil, err
}

// holdsExcluded reports whether anything below e, which has these names, may be excluded.
func (s *syncJob) holdsExcluded(ctx context.Context, e transfer.DestEntry, names []string) bool {
	if !isDir(e) {
		return false
	}
	dir, err := e.OpenDir()
	if err != nil {
		return true
	}
	defer dir.Close()
	unsure := false
	entries, err := dir.Entries(ctx, transfer.ExcludedIn(s.excluded, names), func(string, error) { unsure = true })
	return err != nil || unsure || slices.ContainsFunc(entries, func(e transfer.DestEntry) bool {
		return s.excluded.Match(names, e.Base(), isDir(e)) || s.holdsExcluded(ctx, e, append(slices.Clip(names), e.Base()))
	})
}

// reach looks up a path below root without following symbolic links. The caller must close dir, the
// entry's directory, unless there is an error.
func reach(ctx context.Context, root transfer.DestEntry, rel string) (dir transfer.DestDir, e transfer.DestEntry, err error) {
	e = root
	for name := range strings.SplitSeq(rel, "/") {
		parent := dir
		if err = fs.ErrNotExist; isDir(e) {
			dir, err = e.OpenDir()
		}
		if parent != nil {
			parent.Close()
		}
		if err != nil {
			return nil, nil, err
		}
		if e, err = dir.Within(name).Refreshed(ctx); err != nil {
			dir.Close()
			return nil, nil, err
		}
	}
	return dir, e, nil
}

// createLot creates the temporary directory in the root, and hides it from the walk.
func (s *syncJob) createLot(ctx context.Context, root transfer.DestEntry) error {
	s.Claim(ctx, root)
	dir, e, err := reach(ctx, root, s.TemporaryName(".renamed"))
	if err != nil {
		return err
	}
	defer dir.Close()
	makeWritable(ctx, dir.Self())
	staging, err := e.MakeDir(ctx, transfer.SourceInfo{Mode: fs.ModeDir | ownerAccess})
	if err == nil {
		s.stagingDir, s.hidden[entryID{root.ID(), e.Base()}] = staging, true
		s.hidden[entryID{root.ID(), strings.ToLower(e.Base())}] = true // as some disks list it
	}
	return err
}

// closeLot ends the use of the temporary directory, also after a failure or an interrupt. If an
// entry cannot leave it, it stays until the next run deletes it.
func (s *syncJob) closeLot(ctx context.Context, src transfer.Source) error {
	if s.stagingDir == nil {
		return nil
	}
	defer s.stagingDir.Close()
	if ctx.Err() == nil && s.totals.failed.Load() == 0 {
		return s.removeLot(ctx, func(root transfer.DestEntry) error { return root.Update(ctx, src) })
	}
	if !s.putBackAll(ctx) {
		return nil
	}
	ctx, cancel := transfer.CleanupContext(ctx)
	defer cancel()
	return s.removeLot(ctx, func(transfer.DestEntry) error { return nil }) // the source may be gone
}

// removeLot removes the empty temporary directory. It then passes the root to finish.
func (s *syncJob) removeLot(ctx context.Context, finish func(root transfer.DestEntry) error) error {
	dir, e, err := reach(ctx, s.root, path.Base(s.stagingDir.Self().Shown()))
	if err != nil {
		return cli.WithPath(s.root.Shown(), err)
	}
	defer dir.Close()
	makeWritable(ctx, dir.Self())
	if !e.Exists() {
		return cli.Failure(e.Shown(), fs.ErrNotExist)
	}
	if err := e.Remove(ctx); err != nil {
		return cli.WithPath(e.Shown(), err)
	}
	return cli.WithPath(s.root.Shown(), finish(dir.Self()))
}

// putBackAll returns the parked entries to their old names, parents first. It names those that
// stay, and reports whether there are none.
func (s *syncJob) putBackAll(ctx context.Context) (empty bool) {
	var unreachable error
	empty = true
	for _, m := range slices.Backward(s.renames) {
		if m.arrived || m.parent == (deletecheck.ID{}) {
			continue
		}
		err := unreachable
		if err == nil {
			ctx, cancel := transfer.CleanupContext(ctx)
			err, unreachable = s.putBack(ctx, m), ctx.Err()
			cancel()
		}
		if err != nil {
			empty = false
			s.notify(m.shown, "cannot be put back, and is now "+s.stagingDir.Within(m.parked).Shown())
		}
	}
	return empty
}

func (s *syncJob) putBack(ctx context.Context, m *move) error {
	parked, err := s.stagingDir.Within(m.parked).Refreshed(ctx)
	if err != nil || !parked.Exists() { // an interrupted rename may or may not have happened
		return err
	}
	dir, old, err := reach(ctx, s.root, m.from)
	if err != nil {
		return err
	}
	defer dir.Close()
	if dir.Self().ID() != m.parent { // another directory may admit other users
		return fs.ErrNotExist
	}
	return parked.MoveTo(ctx, old)
}

// arrive gives a parked entry its new name dst, in place of what is there, and returns the result.
// The caller must call done when it has started the work on that.
func (s *syncJob) arrive(ctx context.Context, dir *syncedDir, m *move, dst transfer.DestEntry) (_ transfer.DestEntry, done func(), err error) {
	switch {
	case isDir(dst):
		err = s.clearDir(ctx, dir, dst)
	case dst.Exists():
		err = s.deleteOne(ctx, dir, dst)
	}
	if dst = dst.Removed(); err == nil {
		err = s.change(ctx, dir, action{Action: "rename", Path: dst.Shown(), From: m.shown}, func() error { return s.stagingDir.Within(m.parked).MoveTo(ctx, dst) })
	}
	if err != nil {
		return nil, nil, err
	}
	if !s.plan {
		m.arrived = true
		arrived, err := dst.Refreshed(ctx)
		return arrived, func() {}, cli.WithPath(dst.Shown(), err)
	}
	old, e, err := reach(ctx, s.root, m.from) // a plan is sequential, so the work is done before old closes
	if err != nil {
		return nil, nil, cli.WithPath(m.shown, err)
	}
	return e.ShownAs(dst.Shown()), old.Close, nil
}
