package client

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"dfs/internal/namespace"
	dfsv1 "dfs/proto/dfs/v1"
)

// This file creates the directories of a restore, and prepares those that exist.

// mkdir creates a directory with all attributes at once, so that it has them even if the restore is
// interrupted. Only the owner's permissions are wider, so that the owner can fill it.
func (r *restore) mkdir(ctx context.Context, from *Attr, at place, replace bool) (*Attr, error) {
	recorded, err := r.c.statRecorded(ctx, from)
	if err != nil {
		return nil, err
	}
	made, err := r.create(ctx, at, replace, &dfsv1.CreateRequest{Mode: namespace.TypeDir | 0o700})
	if err != nil {
		return nil, err
	}
	r.count(func(t *RestoreTotals) { t.Directories++ })
	if r.inPlace {
		r.restoreSettings(ctx, recorded.GetSettings(), made, at.path)
	}
	open := *from
	open.Mode |= 0o700
	if made, err = r.attributes(ctx, &open, made); err == nil && made.UID != from.UID {
		r.mu.Lock()
		defer r.mu.Unlock()
		r.foreign = append(r.foreign, at)
	}
	return made, err
}

// finishDirs sets the quotas, even after an interrupt. After a failure it also removes the empty
// directories that belong to the wrong user, so that the right one can restore them.
func (r *restore) finishDirs(ctx context.Context, failure error) {
	step := func(do func(ctx context.Context) error) error {
		ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), discardTime)
		defer cancel()
		return do(ctx)
	}
	for _, d := range r.limited {
		err := step(func(ctx context.Context) error {
			_, err := ask(ctx, r.c, dfsv1.MasterClient.SetQuota, &dfsv1.SetQuotaRequest{Caller: r.c.caller, Ref: d.ref, Limits: d.limits})
			return err
		})
		if err != nil {
			r.quotaNotRestored(d.path, d.limits, whyNotSet(err))
		}
	}
	if failure == nil && !r.failed {
		return
	}
	for _, at := range slices.Backward(r.foreign) {
		err := step(func(ctx context.Context) error {
			return r.c.removeName(ctx, at.dir, at.name, dfsv1.RemoveRequest_DIRECTORY)
		})
		if err == nil {
			r.count(func(t *RestoreTotals) { t.Directories, t.Incomplete = t.Directories-1, t.Incomplete-1 })
		} else if errors.Is(err, context.DeadlineExceeded) {
			return
		}
	}
}

func (r *restore) notRestored(path, what string) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.totals.NotRestored++; r.o.NotRestored != nil {
		r.o.NotRestored(path, what)
	}
}

// merge restores a directory into one that exists.
func (r *restore) merge(ctx context.Context, from, live *Attr, path string) error {
	r.completeSettings(ctx, from, live, path)
	if !r.o.Replace {
		r.checkOwner(from, live, path)
		return r.entries(ctx, from, live, path)
	}
	opened := r.openToOwner(ctx, from, live)
	if from.UID != live.UID && r.replaces(from, live) { // Its present owner must not get the entries.
		if owned, err := r.owner(ctx, from, opened); err == nil {
			opened = owned
		}
	}
	if err := r.fill(ctx, from, opened, path, r.changedAttributes); err != nil {
		return err
	}
	r.checkReopened(live, from, path)
	return nil
}

// replaces reports whether a live directory is not the one of the snapshot, but another.
func (r *restore) replaces(from, live *Attr) bool {
	return r.c.Inodes().LiveInode(from.Inode) != live.Inode
}

// checkOwner reports a directory that another user has created in the place of the snapshot's.
func (r *restore) checkOwner(from, live *Attr, path string) {
	if r.inPlace && from.UID != live.UID && r.replaces(from, live) {
		r.notRestored(path, fmt.Sprintf("its owner was not restored: the directory exists, and belongs to user %d instead of %d", live.UID, from.UID))
	}
}

// openToOwner lets the owner change a directory's entries, closes it to those whom the snapshot's
// kept out, and returns the result. If it fails and that matters, those changes fail and say why.
func (r *restore) openToOwner(ctx context.Context, from, live *Attr) *Attr {
	mode := from.access().Limit(live.access()) | 0o700
	if mode == live.Mode {
		return live
	}
	req := &dfsv1.SetAttrRequest{Ref: live.ref(), Mode: new(namespace.PermBits(mode))}
	if opened, err := changeInode(ctx, r.c, dfsv1.MasterClient.SetAttr, req, &req.Header); err == nil {
		return opened
	}
	return live
}
