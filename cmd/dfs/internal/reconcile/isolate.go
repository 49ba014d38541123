package reconcile

import (
	"cmp"
	"context"
	"errors"
	"path"
	"slices"
	"strings"

	"dfs/client"
	"dfs/cmd/dfs/internal/cli"
	"dfs/internal/dfserr"
)

// This file decides which entries fail alone, and which of the pair's names they keep.

// Isolation lets a job finish although some entries fail. They keep their last version.
type Isolation struct {
	// Earlier is a snapshot of the copy that has those versions if there is no pair. It may be nil.
	Earlier *client.Attr
	// Distrust must durably withdraw Job.TrustNew from later jobs for the same target.
	Distrust func(context.Context) error
	// Omit leaves out any number of unreadable files instead. No other entry may then fail.
	Omit bool
}

// maxFailures is how many entries may fail alone in one job.
const maxFailures = 256

// The reasons for which an entry is outdated. Each continues a sentence that begins with its path.
const (
	sourceUnreadable = "cannot be read at the source"
	tooDeep          = "lies too deep for the copy"
	guarded          = "has a guarded lock in the copy; stop its holder"
	formerName       = "is the former name of an outdated entry"
)

// failure is an entry that has failed alone.
type failure struct {
	*entry
	cause  error
	reason string
}

// reasonFor returns why e has failed, or "" unless the fault is the entry's own. A broken link also
// makes files unreadable, but must not discard what has arrived of them.
func (w *walk) reasonFor(ctx context.Context, e *entry, err error) string {
	switch {
	case err == nil, isNamed(err), ctx.Err() != nil:
	case errors.Is(err, client.ErrSourceUnreadable) && (errors.Is(err, dfserr.ErrCorrupt) || w.lossAtSource(ctx, e) != noLoss):
		return sourceUnreadable
	case errors.Is(err, client.ErrNameTooLong):
		return tooDeep
	case errors.Is(err, dfserr.ErrWouldBlock):
		return guarded
	case cli.Describe(err) == protectedOutside:
		return protectedOutside
	}
	return ""
}

// isolate takes the result of an entry. It returns nil if the walk can go on.
func (w *walk) isolate(ctx context.Context, e *entry, err error) error {
	if w.Isolate == nil {
		return err
	}
	reason := w.reasonFor(ctx, e, err)
	if reason == "" || w.Isolate.Omit && reason != sourceUnreadable {
		return err
	}
	f := failure{e, err, reason}
	if err := w.withdraw(ctx, f); err != nil {
		return w.cannotKeep(f, err)
	}
	w.mu.Lock()
	defer w.mu.Unlock()
	if len(w.failures) == maxFailures && !w.Isolate.Omit {
		return &cli.Refusal{Err: err, Text: reason + ", and too many other entries have failed"}
	}
	w.failures = append(w.failures, f)
	return nil
}

// withdraw frees a failed file's name if new readers could find old data there. That cannot wait,
// because the directory is about to get the target's permissions.
func (w *walk) withdraw(ctx context.Context, f failure) error {
	if f.live == nil || f.from.Mode.IsDir() || f.reason == protectedOutside {
		return nil
	}
	opened, err := w.opensOwn(ctx, f.entry)
	if err == nil && (opened || w.Pair != nil && !w.same(f.namesake, f.live)) {
		return w.vacate(ctx, f.entry)
	}
	return err
}

func (w *walk) cannotKeep(f failure, err error) error {
	text := f.reason + ", and cannot keep its last version (" + cli.FirstLine(cli.Describe(err)) + ")"
	return &cli.OperandError{Path: w.shown(f.entry), Text: text, Err: f.cause}
}

// restoreFailed gives the failed entries their last versions back, before the lot is deleted.
func (w *walk) restoreFailed(ctx context.Context) error {
	slices.SortFunc(w.failures, func(a, b failure) int { return strings.Compare(a.path(), b.path()) })
	r := &restorer{walk: w, reverted: map[client.InodeID]bool{}, restored: map[client.InodeID]*client.Attr{}, kept: map[string]bool{}}
	steps := []func(context.Context, failure) error{r.undoPatch, r.keepNames}
	if w.Isolate != nil && w.Isolate.Omit {
		steps = append(steps[:0], r.omit)
	}
	for _, step := range steps {
		for _, f := range w.failures {
			if err := step(ctx, f); err != nil {
				return w.cannotKeep(f, err)
			}
		}
	}
	return nil
}

// omit frees a failed entry's name.
func (r *restorer) omit(ctx context.Context, f failure) error {
	r.outdated = append(r.outdated, client.OutdatedEntry{Path: f.path(), Reason: f.reason})
	return r.restore(ctx, version{dir: f.dir, name: f.name})
}

// keepNames restores what the pair had under a failed entry's name, and under its former names. If
// a former name is no longer free, a file's last version takes the new one.
func (r *restorer) keepNames(ctx context.Context, f failure) error {
	r.outdated = append(r.outdated, client.OutdatedEntry{Path: f.path(), Reason: f.reason})
	own, err := r.ownVersion(ctx, f.entry)
	if err != nil {
		return err
	}
	if f.reason != protectedOutside { // no round can close that file
		if own.hidden, err = r.opensOwn(ctx, f.entry); err != nil {
			return err
		}
	}
	all := []version{own}
	for _, former := range r.formerPaths(f.entry) {
		old, err := r.copyPair.find(ctx, former)
		if err != nil {
			return err
		} else if old == nil || covers(r.kept, former) {
			continue
		}
		oldDir, name := split(former)
		switch dir, err := r.dirWithout(ctx, oldDir, name); {
		case err != nil:
			return err
		case dir != nil:
			opened, err := r.copyPair.opens(ctx, oldDir, dir)
			if err != nil {
				return err
			}
			all = append(all, version{dir: dir, name: name, old: old, hidden: opened})
			r.outdated = append(r.outdated, client.OutdatedEntry{Path: path.Join(dir.path(), name), Reason: formerName, KeptFor: f.path()})
		case old.Mode.IsDir() || f.reason == tooDeep || all[0] != own:
			return errors.New("its former name is no longer free")
		default:
			all[0].old, all[0].hidden = old, own.hidden || !f.dir.inPair || f.dir.oldPath != oldDir
		}
		r.kept[former] = true
	}
	for _, v := range all {
		if f.reason != protectedOutside {
			v = v.restrictedTo(f.entry)
		}
		if err := r.restore(ctx, v); err != nil {
			return err
		}
	}
	return nil
}

// ownVersion returns what e's name had before the round.
func (w *walk) ownVersion(ctx context.Context, e *entry) (v version, err error) {
	switch v = (version{dir: e.dir, name: e.name, old: e.namesake}); {
	case w.Pair != nil:
	case w.Isolate.Earlier != nil:
		v.old, err = w.earlier.find(ctx, e.path())
	case e.live != nil && e.live.Mode.Perm() != 0: // it is more than the beginning of a new file
		err = errors.New("no snapshot has it")
	}
	return v, err
}

// formerPaths returns the paths of the pair from which the source has moved e or something below
// it, in this round or since e first failed.
func (w *walk) formerPaths(e *entry) (all []string) {
	if w.Pair == nil {
		return nil
	}
	at := e.path()
	within := func(path, dir string) bool { return path == dir || strings.HasPrefix(path, dir+"/") }
	for former, now := range w.sourceRenamed {
		if within(now, at) {
			all = append(all, former)
		}
	}
	for _, earlier := range w.Pair.Outdated {
		if now := w.inTarget(earlier.KeptFor); earlier.KeptFor != "" && (within(now, at) || within(at, now)) {
			all = append(all, earlier.Path)
		}
	}
	slices.Sort(all)
	return all
}

// dirWithout returns where a directory of the pair is now. It returns nil if that is gone, or if
// the target has name in it.
func (w *walk) dirWithout(ctx context.Context, oldDir, name string) (*entry, error) {
	dir := w.lot.dir
	for step := range strings.FieldsFuncSeq(w.inTarget(oldDir), isSlash) {
		from, errSource := lookUp(ctx, w.Source.Client, dir.from, step)
		live, errCopy := lookUp(ctx, w.Copy.Client, dir.live, step)
		if from == nil || live == nil {
			return nil, cmp.Or(errSource, errCopy)
		}
		dir = &entry{dir: dir, name: step, from: from, live: live}
	}
	paired, errCopy := w.copyPair.find(ctx, oldDir)
	taken, errSource := lookUp(ctx, w.Source.Client, dir.from, name)
	if taken != nil || !dir.from.Mode.IsDir() || !w.same(paired, dir.live) || dir == w.lot.dir && name == w.lot.name {
		dir = nil
	}
	return dir, cmp.Or(errSource, errCopy)
}
