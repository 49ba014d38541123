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

// This file grants write leases and answers the queries that depend on them.

// AcquireLease grants a chunk's write lease to the first replica of its configuration. It first
// waits until no replica outside the configuration can serve reads, so that no reader can miss a
// write acknowledged under the lease. The reply does not say where appends may go; the caller adds
// that, using the returned record.
//
// The lease is read-only while a snapshot holds the chunk or is being taken of it, or while the
// file awaits a date for its next write, unless forWrite changes that (accessOf).
//
// AcquireLease reads the applied state, which has all that this term has acknowledged. The caller
// must confirm the leadership afterwards, before it reveals a lease or a refusal.
func (rs *Replicas) AcquireLease(
	ctx context.Context, server dfs.ServerID, id dfs.ChunkID, forWrite bool,
) (*dfsv1.AcquireLeaseReply, chunks.Record, error) {
	if err := rs.cfg.CheckCaller(ctx, server); err != nil {
		return nil, chunks.Record{}, err
	}
	for {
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
		// Any later change of the chunk sees the lease in the table. Reading the record again
		// detects an earlier change.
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
		if dfs.Index(rec.Version) < fencedAt { // a fenced writer may know this version
			rs.fleet.revokeLease(id)
			if err := rs.supersede(ctx, id, rec.Version); err != nil {
				return nil, rec, err
			}
			continue
		}
		may, err := rs.accessOf(ctx, id, &again, forWrite)
		if err != nil {
			return nil, rec, err
		}
		if may == askAgain {
			continue
		}
		return &dfsv1.AcquireLeaseReply{
			Config: rs.sealed(rs.config(id, &again)), LeaseMs: time.Until(lease.Until).Milliseconds(),
			MinReplicas: uint32(rs.Settings().MinReplicas), First: first, ReadOnly: may == readOnly,
		}, again, nil
	}
}

// Unused reports whether a chunk was created in this term, has never had a lease, and still has its
// first configuration. Its lease need not wait until a replica is fenced.
func (rs *Replicas) Unused(id dfs.ChunkID) bool {
	if fresh, _ := rs.fleet.used(id); !fresh {
		return false
	}
	r, err := rs.chunkRecord(id)
	return err == nil && r.Version == dfs.Version(r.Birth)
}

// fencedAt returns the version below which a file's chunks must not be written, or 0 if the file is
// gone.
func (rs *Replicas) fencedAt(inode dfs.InodeID) (dfs.Index, error) {
	v, err := rs.meta.View()
	if err != nil {
		return 0, err
	}
	defer v.Close()
	n, _, err := v.Inode(inode)
	return n.FencedAt, err
}

// MayOrder reports whether a chunk's primary may accept mutations without first requesting a lease.
// That is so if it holds one or, early in a term, may still hold the previous leader's serving
// lease.
func (rs *Replicas) MayOrder(id dfs.ChunkID) bool { return rs.fleet.mayOrder(id) }

// Unsynced returns the chunks of a file that may hold unsynced data, in any order. Only their
// primaries may accept writes without requesting a lease, except early in a term
// (AwaitFormerLeases).
func (rs *Replicas) Unsynced(inode dfs.InodeID) []dfs.ChunkID {
	return slices.DeleteFunc(rs.fleet.unsyncedOf(inode), func(id dfs.ChunkID) bool {
		r, err := rs.chunkRecord(id)
		return err == nil && r.Inode != inode // the file has lost it to a snapshot
	})
}

// UnsyncedConfigs returns the configurations of a file's chunks that may hold unsynced data, in
// order, starting at index first and limited to count. These are the chunks whose lease was not
// released after a sync, those whose state is still unknown early in a term, and the last chunk of
// an open tail.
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
		if config.GetIndex() >= first && config.GetInode() == uint64(id) {
			configs = append(configs, config)
		}
	}
	slices.SortFunc(configs, func(a, b *dfsv1.ChunkConfig) int { return cmp.Compare(a.GetIndex(), b.GetIndex()) })
	return configs[:min(count, len(configs))], nil
}

// Reachable reports whether a chunk has a replica on a server that is alive. It is true for a
// deleted chunk.
func (rs *Replicas) Reachable(id dfs.ChunkID) bool {
	r, err := rs.chunkRecord(id)
	return err != nil || rs.liveReplicas(r.Replicas) > 0
}
