package reconcile

import (
	"context"
	"errors"
	"io/fs"
	"strconv"

	"dfs/client"
	"dfs/cmd/dfs/internal/cli"
	"dfs/cmd/dfs/internal/guard"
)

// An inode of the pair that loses its name may be needed under another one, or by a promotion. It
// waits until the end of the walk in the lot, a directory in the root that only root can enter.

const lotMode = fs.ModeDir | 0o700

func lotName(inode client.InodeID) string { return strconv.FormatUint(uint64(inode), 10) }

// findLot chooses a name for the lot that no user's entry has. It takes the lot of an earlier run
// out of the listing live.
func (w *walk) findLot(root *entry, wanted, live listing) {
	for i := 0; ; i++ {
		name := ".dfs-mirror-" + strconv.Itoa(i)
		a := live[name]
		if wanted[name] == nil && (a == nil || w.isNew(root, a) && a.UID == 0 && a.Mode&^fs.ModeSetgid == lotMode) {
			w.lot = entry{dir: root, name: name, live: a, isNew: true}
			delete(live, name)
			return
		}
	}
}

// vacate frees e's name.
func (w *walk) vacate(ctx context.Context, e *entry) (err error) {
	if e.isNew {
		err = w.remove(ctx, e, w.vacate)
	} else if e.live != nil {
		err = w.park(ctx, e)
	}
	e.live, e.isNew = nil, false
	return err
}

// park moves an inode of the pair into the lot.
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
	err := w.rename(ctx, e.dir.live, e.name, w.lot.live, lotName(e.live.Inode))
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
	if _, parked := w.parked.Load(inode); parked {
		name = lotName(inode)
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
		if setting, err = guard.SettingOf(rootedAt(ctx, e.live), w.Copy.Client, "/"); err != nil {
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
	return (cli.IsGone(err) || err == nil && now.Nlink == 0) && w.claim(file)
}

// formerPath returns where a directory was before this run parked it or one above it.
func (w *walk) formerPath(e *entry) string {
	if e.dir == nil {
		return w.Copy.Shown
	}
	if path, ok := w.parked.Load(e.live.Inode); ok && e.dir == &w.lot {
		return path.(string)
	}
	return w.formerPath(e.dir) + "/" + e.name
}

func (w *walk) removeTree(ctx context.Context, e *entry) error { return w.remove(ctx, e, w.removeTree) }

func (w *walk) removeLot(ctx context.Context) error {
	if w.lot.live == nil {
		return nil
	}
	return cli.WithPath(w.shown(&w.lot), w.removeTree(ctx, &w.lot))
}
