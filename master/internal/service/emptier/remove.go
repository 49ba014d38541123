package emptier

import (
	"context"
	"errors"

	"dfs/internal/dfserr"
	dfsv1 "dfs/proto/dfs/v1"
)

// errNotExpired stops a removal after an administrator has raised the interval or set it to 0.
var errNotExpired = errors.New("the checkpoint is no longer expired")

// removal is the removal of one checkpoint.
type removal struct {
	*Emptier
	top  entry  // the checkpoint, as it was before the removal changed its time
	path string // of the checkpoint
	kept int    // the protected entries and directories with snapshots found so far
}

// removeCheckpoint removes a checkpoint of the trash at root, apart from its protected entries and
// the directories that lead to them.
func (e *Emptier) removeCheckpoint(ctx context.Context, root string, checkpoint entry) error {
	r := removal{Emptier: e, top: checkpoint, path: root + "/" + checkpoint.name}
	// The parent is given by path. By inode, it could be a former trash that a user has moved into
	// the present one.
	err := r.tree(ctx, root, &dfsv1.Ref{Path: []byte(root)}, checkpoint)
	switch {
	case r.kept > 0:
		e.warn("expired trash checkpoint has immutable or append-only entries, or directories with snapshots, which are kept", r.path, "entries", r.kept)
	case err == nil:
		e.log.Info("removed expired trash checkpoint", "path", r.path)
	}
	return err
}

// tree removes the directory dir from parent, with requests that are confined to within. That takes
// one request, unless the tree has snapshots, or the cluster has protected inodes and the tree is
// large or has one of them.
func (r *removal) tree(ctx context.Context, within string, parent *dfsv1.Ref, dir entry) error {
	if dir.protected() || dir.snapshots {
		r.kept++
		return nil
	}
	remove := func(what dfsv1.RemoveRequest_What) error {
		if !r.expired(r.top) {
			return errNotExpired
		}
		return r.leader.Remove(ctx, &dfsv1.RemoveRequest{Header: rootWithin(within), Parent: parent, Name: []byte(dir.name), What: what})
	}
	err := remove(dfsv1.RemoveRequest_TREE)
	if !errors.Is(err, dfserr.ErrTooBig) && !errors.Is(err, dfserr.ErrNotPermitted) && !errors.Is(err, dfserr.ErrNotEmpty) {
		return err
	}
	keptBefore := r.kept
	err = r.eachPage(ctx, dir.id, func(page []entry) error { return r.entries(ctx, &dfsv1.Ref{Inode: uint64(dir.id)}, page) })
	if err != nil || r.kept > keptBefore {
		return err
	}
	return remove(dfsv1.RemoveRequest_DIRECTORY)
}

// entries removes a page of the entries of a directory in the checkpoint.
func (r *removal) entries(ctx context.Context, dir *dfsv1.Ref, page []entry) error {
	var batch []*dfsv1.BatchChange
	for _, child := range page {
		switch {
		case child.protected() || child.snapshots:
			r.kept++
		case child.inode.Entries > 0:
			if err := r.tree(ctx, r.path, dir, child); err != nil {
				return err
			}
		default:
			remove := &dfsv1.RemoveRequest{Parent: dir, Name: []byte(child.name)}
			batch = append(batch, &dfsv1.BatchChange{Change: &dfsv1.BatchChange_Remove{Remove: remove}})
		}
	}
	return r.commit(ctx, batch)
}

// commit applies removals, in several batches if the files and what snapshots keep of them are too
// big for one.
func (r *removal) commit(ctx context.Context, batch []*dfsv1.BatchChange) error {
	if len(batch) == 0 {
		return nil
	}
	if !r.expired(r.top) {
		return errNotExpired
	}
	err := r.leader.Batch(ctx, &dfsv1.BatchRequest{Header: rootWithin(r.path), Changes: batch})
	if half := len(batch) / 2; half > 0 && errors.Is(err, dfserr.ErrTooBig) {
		if err = r.commit(ctx, batch[:half]); err == nil {
			err = r.commit(ctx, batch[half:])
		}
	}
	return err
}
