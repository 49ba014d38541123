package replicas

import (
	"cmp"
	"context"
	"slices"
	"time"

	"dfs/internal/dfs"
	"dfs/internal/dfserr"
	"dfs/internal/namespace"
	"dfs/master/chunks"
	"dfs/master/cluster"
	"dfs/master/fsm"
	dfsv1 "dfs/proto/dfs/v1"
)

// Write leases, and what follows from who has one.

// AcquireLease grants a chunk's write lease to the first replica of its configuration. Before it
// does, no replica outside the configuration can serve a read any more, so the first write
// acknowledged under it cannot be missed by a reader. The reply lacks where appends may go; for
// that the chunk's record is returned, too.
func (rs *Replicas) AcquireLease(ctx context.Context, r *dfsv1.AcquireLeaseRequest) (*dfsv1.AcquireLeaseReply, chunks.Record, error) {
	id, server := dfs.ChunkID(r.GetChunk()), dfs.ServerID(r.GetServer())
	if err := rs.cfg.Speaks(ctx, server); err != nil {
		return nil, chunks.Record{}, err
	}
	for {
		if _, err := rs.meta.ReadBarrier(ctx); err != nil {
			return nil, chunks.Record{}, err
		}
		rec, err := rs.chunkRecord(id)
		if err != nil {
			return nil, rec, err
		}
		if rec.Replicas[0] != server {
			return nil, rec, dfserr.Errorf(dfserr.ErrNotPrimary, "server %s asks for the lease on chunk %s, whose primary in version %d is %s",
				server, id, rec.Version, rec.Replicas[0])
		}
		if known, ok := rs.fleet.lookup(server); !ok || known.State != cluster.Live {
			return nil, rec, dfserr.Errorf(dfserr.ErrUnavailable, "server %s asks for the lease on chunk %s without a heartbeat stream", server, id)
		}
		if err := rs.awaitFence(ctx, id, &rec); err != nil {
			return nil, rec, err
		}
		lease, first, err := rs.fleet.grantLease(id, rec.Inode, rec.Version, server)
		if err != nil {
			return nil, rec, err
		}
		// With the lease in the table, whoever changes the chunk from here on sees it; what
		// happened before shows now.
		again, err := rs.chunkRecord(id)
		if err != nil || again.Version != rec.Version {
			rs.fleet.revokeLease(id)
			if err != nil {
				return nil, rec, err
			}
			continue
		}
		fencedAt, err := rs.fencedAt(rec.Inode)
		if err != nil {
			return nil, rec, err
		}
		if dfs.Index(rec.Version) < fencedAt { // somebody may know it who must not write any more
			rs.fleet.revokeLease(id)
			if err := rs.supersede(ctx, id, rec.Version); err != nil {
				return nil, rec, err
			}
			continue
		}
		return &dfsv1.AcquireLeaseReply{
			Config: rs.sealed(rs.config(id, &again)), LeaseMs: time.Until(lease.Until).Milliseconds(), MinReplicas: uint32(rs.Settings().MinReplicas), First: first,
		}, again, nil
	}
}

// fencedAt returns below which version nobody may write to the chunks of a file any more; 0 when it
// has gone.
func (rs *Replicas) fencedAt(inode dfs.InodeID) (dfs.Index, error) {
	v, err := rs.meta.View()
	if err != nil {
		return 0, err
	}
	defer v.Close()
	n, _, err := v.Inode(inode)
	return n.FencedAt, err
}

// MayOrder reports whether a chunk has a primary that can take mutations without asking for a lease
// first: one with a lease, or, early in a reign, one that the leader before this one gave a serving
// lease to.
func (rs *Replicas) MayOrder(id dfs.ChunkID) bool { return rs.fleet.mayOrder(id) }

// Unsynced returns the chunks of a file that may hold data which is not on stable storage, in no
// order. These and no others have primaries that may take writes without asking, but early in a
// reign (OutlastFormer).
func (rs *Replicas) Unsynced(inode dfs.InodeID) []dfs.ChunkID { return rs.fleet.unsyncedOf(inode) }

// UnsyncedConfigs returns, in order of index, at most count of a file's chunks from index first on
// that may hold data which is not on stable storage: those with a lease that was not given back
// after a sync, those of which that is not known yet, early in a reign, and the last one while the
// file's length lives with it.
func (rs *Replicas) UnsyncedConfigs(v *fsm.View, id dfs.InodeID, n *namespace.Inode, first int64, count int) ([]*dfsv1.ChunkConfig, error) {
	ids := rs.fleet.unsyncedOf(id)
	if n.TailOpen {
		last, ok, err := v.FileChunk(id, n.Chunks-1)
		if err != nil {
			return nil, err
		}
		if ok && !slices.Contains(ids, last) {
			ids = append(ids, last)
		}
	}
	if rs.fleet.hasInherited() {
		var inner error
		left := count
		err := v.FileChunks(id, first, func(_ int64, c dfs.ChunkID) bool {
			var r chunks.Record
			var ok bool
			if r, ok, inner = v.Chunk(c); ok && rs.mayInheritUnsynced(&r) && !slices.Contains(ids, c) {
				ids = append(ids, c)
				left--
			}
			return inner == nil && left > 0
		})
		if err = cmp.Or(err, inner); err != nil {
			return nil, err
		}
	}
	var configs []*dfsv1.ChunkConfig
	for _, c := range ids {
		config, err := v.Config(c)
		if err != nil {
			return nil, err
		}
		if config == nil {
			rs.fleet.forgetLeases(c)
			continue
		}
		if config.GetIndex() >= first {
			configs = append(configs, config)
		}
	}
	slices.SortFunc(configs, func(a, b *dfsv1.ChunkConfig) int { return cmp.Compare(a.GetIndex(), b.GetIndex()) })
	return configs[:min(count, len(configs))], nil
}
