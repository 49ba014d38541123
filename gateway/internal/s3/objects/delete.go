package objects

import (
	"context"
	"errors"
	"io/fs"

	"dfs/client"
)

// Delete removes an object, and prunes the directories that it leaves empty. Without conditions it
// succeeds if there is no such object. It removes a symbolic link, and never follows one.
func (b Bucket) Delete(ctx context.Context, key string, c Conditions) error {
	if err := CheckKey(key); err != nil {
		return err
	}
	var r route
	var removed bool
	err := b.retry(ctx, func() (err error) {
		switch r, err = b.routeTo(ctx, parentKey(key)); {
		case isAbsent(err):
			return c.check(nil)
		case err != nil:
		case !isDirKey(key) && !c.any():
			removed, err = b.unlink(r.pin(ctx), b.path(key))
		default:
			removed, err = r.removeChecked(ctx, key, c)
		}
		if errors.Is(err, client.ErrStaleInode) {
			return errRaced
		}
		return err
	})
	if err == nil {
		r.prune(ctx, removed)
	}
	return err
}

// unlink removes a regular file or a symbolic link, and reports whether there was one.
func (b Bucket) unlink(ctx context.Context, path string) (bool, error) {
	info, err := b.lstat(ctx, path)
	if isAbsent(err) || err == nil && !info.Mode().IsRegular() && info.Type() != fs.ModeSymlink {
		return false, nil
	} else if err != nil {
		return false, err
	}
	return true, retryable(briefly(ctx, func(ctx context.Context) error { return b.FS.Unlink(ctx, path) }))
}

// removeChecked removes an object in the route's last directory if the conditions hold, and reports
// whether there was one.
func (r route) removeChecked(ctx context.Context, key string, c Conditions) (bool, error) {
	e, err := r.b.lookUp(ctx, key)
	if err == nil {
		err = c.check(e.object)
	}
	if err != nil || e.object == nil {
		return false, err
	}
	var batch client.Batch
	if err := e.addUnchanged(&batch); err != nil {
		return false, err
	}
	switch {
	case !isDirKey(key) || e.empty:
		batch.Remove(e.path)
	case e.isLink:
		return false, errThroughLink(key)
	default: // The keys below it stay.
		batch.Setxattr(e.path, recordAttr, (&record{implicit: true, origin: e.origin}).encode())
	}
	if !e.isLink { // The condition on a link concerns its target, so the master must follow it.
		ctx = r.pin(ctx)
	}
	return true, retryable(r.b.commit(ctx, &batch))
}
