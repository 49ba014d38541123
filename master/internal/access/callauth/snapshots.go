package callauth

import (
	"dfs/internal/claim"
	"dfs/internal/dfs"
	"dfs/internal/namespace"
	dfsv1 "dfs/proto/dfs/v1"
)

// An inode in a snapshot has a permit of its own, and the permissions that it had then. So neither
// gives access to the live inode with the same number, or the other way round.

// snapshotsOfPermits returns the snapshot for each permit field of a request whose inode is in one.
func snapshotsOfPermits(req any) (in map[*uint64]dfs.Index) {
	add := func(permit *uint64, snapshot uint64) {
		if in == nil {
			in = map[*uint64]dfs.Index{}
		}
		in[permit] = dfs.Index(snapshot)
	}
	if r, ok := req.(*dfsv1.GetChunksRequest); ok && r.GetSnapshot() != 0 {
		add(&r.Permit, r.GetSnapshot())
	}
	claim.Refs(req, func(ref *dfsv1.Ref, _ []byte) {
		if ref.GetSnapshot() != 0 {
			add(&ref.Permit, ref.GetSnapshot())
		}
	})
	return in
}

// inodeIn reads an inode in a snapshot, or in the live tree if that is 0. It returns ErrStaleInode
// if either is gone.
func (az *Authorizer) inodeIn(id dfs.InodeID, snapshot uint64) (namespace.Inode, error) {
	if snapshot == 0 {
		return az.Inode(id)
	}
	v, err := az.View()
	if err != nil {
		return namespace.Inode{}, err
	}
	defer v.Close()
	past, err := v.AsOf(dfs.Index(snapshot))
	if err != nil {
		return namespace.Inode{}, err
	}
	return past.GetInode(id)
}
