package reconcile

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"path"
	"strconv"

	"dfs/client"
	"dfs/cmd/dfs/internal/cli"
	"dfs/cmd/dfs/internal/deletecheck"
	"dfs/internal/dfserr"
)

// An inode of the pair that loses its name may be needed under another one, or by a promotion. It
// waits until the end of the walk in the lot, a directory in the root that only root can enter. A
// deleted directory that has snapshots stays there, empty, for as long as it has them.

const lotMode = fs.ModeDir | 0o700

// lotName returns the name in the lot for a live inode of the copy, or one of its snapshots. A
// directory may stay there, so it also keeps the beginning of its name.
func (w *walk) lotName(a *client.Attr, name string) string {
	if a.Mode.IsDir() {
		return fmt.Sprintf("%d-%.50s", uint64(w.inodes.LiveInode(a.Inode)), name)
	}
	return fmt.Sprint(uint64(w.inodes.LiveInode(a.Inode)))
}

// findLot chooses a name for the lot that no user's entry has, and finds the lot of an earlier run.
func (w *walk) findLot(ctx context.Context, root *entry) error {
	for i := 0; ; i++ {
		name := ".dfs-mirror-" + strconv.Itoa(i)
		wanted, errSource := lookUp(ctx, w.Source.Client, root.from, name)
		live, errCopy := lookUp(ctx, w.Copy.Client, root.live, name)
		if err := cmp.Or(errSource, errCopy); err != nil {
			return err
		}
		usable := wanted == nil && (live == nil || live.UID == 0 && live.Mode&^fs.ModeSetgid == lotMode)
		if usable && live != nil && !w.isNew(root, live) { // either it has stayed for snapshots, or it is the source's
			theirs, err := w.sourcePair.find(ctx, name)
			if err != nil {
				return err
			}
			usable = theirs == nil && w.copyMoved[live.Inode] == "" && !w.unequal[name]
		}
		if usable {
			w.lot = entry{dir: root, name: name, live: live, isNew: true}
			return nil
		}
		w.top.at(name) // no diff names a lot that has stayed at either site
	}
}

// vacate frees e's name.
func (w *walk) vacate(ctx context.Context, e *entry) (err error) {
	if e.isNew {
		err = w.remove(ctx, e, w.vacate)
	}
	if !e.isNew && e.live != nil || hasSnapshots(err) {
		err = w.park(ctx, e)
	}
	if err == nil {
		e.live, e.isNew = nil, false
	}
	return err
}

// park moves an inode into the lot.
func (w *walk) park(ctx context.Context, e *entry) error {
	if err := w.makeLot(ctx); err != nil {
		return err
	}
	if err := w.unprotect(ctx, e.live); err != nil {
		return err
	}
	if e.live.Mode.IsDir() {
		if err := w.moving.Acquire(ctx, 1); err != nil {
			return err
		}
		defer w.moving.Release(1)
		w.parked.Store(e.live.Inode, w.shown(e))
	}
	err := w.rename(ctx, e.dir.live, e.name, w.lot.live, w.lotName(e.live, e.name))
	switch {
	case e.live.Mode.IsDir() && errors.Is(err, client.ErrNotExist): // fetchDir has come first
		return nil
	case !e.live.Mode.IsDir() && (errors.Is(err, client.ErrExist) || errors.Is(err, client.ErrReadOnly)):
		return w.remove(ctx, e, nil) // it has another name in the lot, or outside the copy
	}
	return err
}

func (w *walk) makeLot(ctx context.Context) error {
	if err := w.moving.Acquire(ctx, 1); err != nil {
		return err
	}
	defer w.moving.Release(1)
	if w.lot.live != nil {
		return nil
	}
	made, err := w.inodes.Make(ctx, client.Caller{}, w.Copy.Attr.Inode, []byte(w.lot.name), client.NewNode{Mode: client.StatMode(lotMode)})
	if err == nil {
		w.lot.live = &made
	}
	return err
}

func (w *walk) rename(ctx context.Context, oldDir *client.Attr, oldName string, dir *client.Attr, name string) error {
	return w.inodes.RenameNoReplace(ctx, client.Caller{}, oldDir.Inode, []byte(oldName), dir.Inode, []byte(name))
}

// fetchDir moves the directory of the pair to e's name. All directories above e are in their final
// places, so it is none of them.
func (w *walk) fetchDir(ctx context.Context, e *entry) error {
	if err := w.vacate(ctx, e); err != nil {
		return err
	}
	if err := w.moving.Acquire(ctx, 1); err != nil {
		return err
	}
	defer w.moving.Release(1)
	inode := w.inodes.LiveInode(e.paired.Inode)
	parent, err := w.inodes.Lookup(ctx, client.Caller{}, inode, []byte(".."))
	if err != nil {
		return err
	}
	_, name := split(e.oldPath)
	if former, parked := w.parked.Load(inode); parked {
		name = w.lotName(e.paired, path.Base(former.(string)))
	} else if now, moved := w.copyMoved[inode]; moved {
		name = now
	}
	dir, err := w.inodes.Lookup(ctx, client.Caller{}, parent.Inode, []byte(name))
	if err != nil {
		return err
	}
	if dir.Inode != inode {
		return errors.New("the directory is not where the diffs say; repeat the command")
	}
	if err := errors.Join(w.unprotect(ctx, &parent), w.hide(ctx, &dir)); err != nil {
		return err
	}
	e.live = &dir
	w.moved.Add(1)
	return w.rename(ctx, &parent, name, e.dir.live, e.name)
}

// remove deletes e's name, after it has passed each entry of a directory to inner. Client.RemoveAll
// would lower link counts only in the background, after the round's snapshot.
func (w *walk) remove(ctx context.Context, e *entry, inner func(context.Context, *entry) error) error {
	if err := w.unprotect(ctx, e.live); err != nil {
		return err
	}
	setting := ""
	if e.live.Mode.IsDir() {
		live, err := list(ctx, w.Copy.Client, e.live)
		if err != nil {
			return err
		}
		if err := w.each(ctx, e, live, live, inner); err != nil {
			return err
		}
		if setting, err = deletecheck.SettingOf(rootedAt(ctx, e.live), w.Copy.Client, "/"); err != nil {
			return err
		}
	}
	if err := w.inodes.Remove(ctx, client.Caller{}, e.dir.live.Inode, []byte(e.name), e.live.Mode.IsDir()); err != nil {
		return err
	}
	if setting != "" {
		w.Notify("The source lacks %s, so it was deleted with its %s.", w.formerPath(e), setting)
	}
	if e != &w.lot && (e.live.Mode.IsDir() || e.live.Nlink == 1 || w.lostLastName(ctx, e.live)) {
		w.deleted.Add(1)
	}
	return nil
}

// lostLastName reports, once, that a file which was listed with several names has none left.
func (w *walk) lostLastName(ctx context.Context, file *client.Attr) bool {
	now, err := w.inodes.GetAttr(ctx, file.Inode)
	return (dfserr.IsGone(err) || err == nil && now.Nlink == 0) && w.claim(file)
}

// formerPath returns where a directory was before this run parked it or one above it.
func (w *walk) formerPath(e *entry) string {
	if e.dir == nil {
		return w.Copy.Shown
	}
	if former, ok := w.parked.Load(e.live.Inode); ok && e.dir == &w.lot {
		return former.(string)
	}
	return w.formerPath(e.dir) + "/" + e.name
}

// removeTree deletes a tree in the lot, except for the directories that snapshots need.
func (w *walk) removeTree(ctx context.Context, e *entry) error {
	err := w.remove(ctx, e, w.removeTree)
	if hasSnapshots(err) {
		return w.keepSnapshots(ctx, e)
	}
	return err
}

// hasSnapshots reports whether the masters have refused to remove an emptied directory, or to move
// one into a trash.
func hasSnapshots(err error) bool { return errors.Is(err, client.ErrNotEmpty) && !isNamed(err) }

// keepSnapshots ends the schedules of a directory that stays in the lot, because they would replace
// its history by empty snapshots.
func (w *walk) keepSnapshots(ctx context.Context, e *entry) error {
	ctx = rootedAt(ctx, e.live)
	_, about, err := w.Copy.Client.Snapshots(ctx, "/")
	for _, rule := range about.Rules {
		err = cmp.Or(err, w.Copy.Client.Admin().ScheduleSnapshots(ctx, "/", rule.Every, 0))
	}
	if former := w.formerPath(e); about.Snapshots > 0 && former != w.shown(e) {
		w.Notify("The source lacks %s. Its snapshots are now in %s/.snapshot, until you delete them.", former, w.shown(e))
	}
	return err
}

func (w *walk) removeLot(ctx context.Context) error {
	if w.lot.live == nil {
		return nil
	}
	return cli.WithPath(w.shown(&w.lot), w.removeTree(ctx, &w.lot))
}
