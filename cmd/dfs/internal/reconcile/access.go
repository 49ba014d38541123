package reconcile

import (
	"context"
	"errors"
	"io/fs"

	"dfs/client"
	"dfs/cmd/dfs/internal/cli"
	"dfs/internal/dfserr"
)

// This file changes who may use an inode while the walk works on it. After a kill, the copy's diff
// names such inodes, so the next run completes them.

// protection has the flags that forbid even root to change an inode's names and entries.
const protection = client.Immutable | client.AppendOnly

// protectedOutside describes a file whose protection no round can clear.
const protectedOutside = "is immutable or append-only, and has a hard link outside the copy; " +
	"run 'dfs mirror rm', clear the flag, and add the mirror again with --adopt"

func unprotected(a *client.Attr) *client.Attr {
	plain := *a
	plain.Flags &^= protection
	return &plain
}

// unprotect clears the protection of a live inode until the end of the walk.
func (w *walk) unprotect(ctx context.Context, live *client.Attr) error {
	if live.Flags&protection == 0 {
		return nil
	}
	if err := w.flagging.Acquire(ctx, 1); err != nil {
		return err
	}
	defer w.flagging.Release(1)
	if _, done := w.flags.Load(live.Inode); done {
		return nil
	}
	// The record comes first, because another name of the inode may be listed without the flags.
	w.flags.Store(live.Inode, live.Flags)
	err := w.patcher.SetFlags(ctx, live, live.Flags&^protection)
	if err != nil {
		w.flags.Delete(live.Inode)
	}
	if errors.Is(err, client.ErrReadOnly) && !live.Mode.IsDir() && live.Nlink > 1 {
		return &cli.Refusal{Err: err, Text: protectedOutside}
	}
	return err
}

// protectLater gives e's inode, which is not protected now, the target's flags at the end.
func (w *walk) protectLater(e *entry) {
	if _, waits := w.flags.Load(e.live.Inode); waits || e.from.Flags&protection != 0 {
		w.flags.Store(e.live.Inode, e.from.Flags)
	}
}

// protect sets the flags that have waited for the end of the walk.
func (w *walk) protect(ctx context.Context) error {
	for inode, flags := range w.flags.Range {
		live, err := w.inodes.GetAttr(ctx, inode.(client.InodeID))
		if err == nil && live.Nlink > 0 {
			err = w.patcher.SetFlags(ctx, &live, flags.(client.Flags))
		}
		if err != nil && !dfserr.IsGone(err) {
			return err
		}
	}
	return nil
}

// hide closes a file or directory to all users until it is patched. While its permissions or its
// place change, its old readers must not see its new contents, nor its new readers the old ones.
func (w *walk) hide(ctx context.Context, live *client.Attr) error { return w.limit(ctx, live, 0) }

// limit takes all permissions but some from a file or directory.
func (w *walk) limit(ctx context.Context, live *client.Attr, keep fs.FileMode) error {
	if err := w.unprotect(ctx, live); err != nil || !live.Mode.IsDir() && !live.Mode.IsRegular() {
		return err
	}
	_, err := w.inodes.SetAttr(ctx, client.Caller{}, live.Inode, client.AttrChange{Mode: new(uint32(live.Mode.Perm() & keep))})
	return err
}

// guardsLike reports whether the target's directory e, or one above it, keeps out all the users
// that another directory keeps out.
func (e *entry) guardsLike(other *client.Attr) bool {
	for above := e; above != nil; above = above.dir {
		if above.from.SameAccess(other) {
			return true
		}
	}
	return other.Mode&0o555 == 0o555 && other.ACL == ""
}

// restrictedTo returns the last version of a file without the permissions that the target denies
// for e. It never gains any, because new readers may not see the old data.
func (v version) restrictedTo(e *entry) version {
	old, now := v.old, e.from
	if v.hidden || old == nil || !old.Mode.IsRegular() || !now.Mode.IsRegular() {
		return v
	}
	keep := old.Mode & now.Mode
	if !old.SameAccess(now) && (old.UID != now.UID || old.GID != now.GID || old.ACL != "" || now.ACL != "") {
		keep = 0
	}
	for above := e.dir; above != nil; above = above.dir {
		if !v.dir.guardsLike(above.from) {
			keep = 0
		}
	}
	v.hidden, v.keep = keep != old.Mode, keep.Perm()
	return v
}

// opens reports whether the target's dir may admit users who cannot reach or list oldDir in t.
func (t *snapshotTree) opens(ctx context.Context, oldDir string, dir *entry) (bool, error) {
	for ; ; oldDir, _ = split(oldDir) {
		old, err := t.find(ctx, oldDir)
		if err != nil {
			return false, err
		}
		if kept := old == nil || dir.guardsLike(old); !kept || oldDir == "" {
			return !kept, nil
		}
	}
}

// opensOwn is opens for what had a failed entry's name before the round.
func (w *walk) opensOwn(ctx context.Context, e *entry) (bool, error) {
	switch {
	case w.Pair != nil:
		return w.copyPair.opens(ctx, e.dir.oldPath, e.dir)
	case w.Isolate.Earlier != nil:
		return w.earlier.opens(ctx, e.dir.path(), e.dir)
	}
	return false, nil
}
