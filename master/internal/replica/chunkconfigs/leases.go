package chunkconfigs

import (
	"cmp"
	"context"
	"slices"
	"time"

	"dfs/internal/dfs"
	"dfs/internal/dfserr"
	"dfs/internal/namespace"
	"dfs/master/chunks"
	"dfs/master/fsm"
	"dfs/master/internal/replica/cluster"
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
//
// AcquireLease does not hold the chunk's lock, so it reads the record again once the lease is in
// the table. Otherwise:
//
//  1. AcquireLease reads the record, and waits for a fence.
//  2. A reconfiguration commits, and finds no lease to revoke.
//  3. AcquireLease grants a lease for the old version.
func (co *Coordinator) AcquireLease(
	ctx context.Context, server dfs.ServerID, id dfs.ChunkID, forWrite bool,
) (*dfsv1.AcquireLeaseReply, chunks.Record, error) {
	if err := co.CheckCaller(ctx, server); err != nil {
		return nil, chunks.Record{}, err
	}
	for {
		rec, err := co.Records.Chunk(id)
		if err != nil {
			return nil, rec, err
		}
		if !rec.Replicated() {
			return nil, rec, dfserr.Errorf(dfserr.ErrNotPrimary, "server %s asks for the lease on chunk %s, which is erasure-coded", server, id)
		}
		if rec.Replicas[0] != server {
			return nil, rec, dfserr.Errorf(dfserr.ErrNotPrimary, "server %s asks for the lease on chunk %s, whose primary in version %d is %s",
				server, id, rec.Version, rec.Replicas[0])
		}
		if known, ok := co.Fleet.Lookup(server); !ok || known.State != cluster.Live {
			return nil, rec, dfserr.Errorf(dfserr.ErrUnavailable, "server %s asks for the lease on chunk %s without a heartbeat stream", server, id)
		}
		if err := co.awaitFence(ctx, id, &rec); err != nil {
			return nil, rec, err
		}
		if err := co.recovery.Await(ctx, rec.Inode); err != nil {
			return nil, rec, err
		}
		if co.recovery.Stranded(id, &rec) { // the primary would try in vain to drop that server
			return nil, rec, dfserr.Errorf(dfserr.ErrNoReplica, "only a dead server may have the last writes to chunk %s", id)
		}
		if changed, err := co.checkAbsentDisks(ctx, id, &rec); err != nil {
			return nil, rec, err
		} else if changed {
			continue
		}
		lease, first, err := co.Fleet.Leases.Grant(id, rec.Inode, rec.Version, server)
		if err != nil {
			return nil, rec, err
		}
		// Any later change of the chunk sees the lease in the table.
		again, err := co.Records.Chunk(id)
		if err != nil || again.Version != rec.Version {
			co.Fleet.Leases.Revoke(id)
			if err != nil {
				return nil, rec, err
			}
			continue
		}
		fencedAt, err := co.fencedAt(rec.Inode)
		if err != nil {
			return nil, rec, err
		}
		if dfs.Index(rec.Version) < fencedAt { // a fenced writer may know this version
			co.Fleet.Leases.Revoke(id)
			if err := co.supersede(ctx, id, rec.Version); err != nil {
				return nil, rec, err
			}
			continue
		}
		may, err := co.accessOf(ctx, id, &again, forWrite)
		if err != nil {
			return nil, rec, err
		}
		if may == askAgain {
			continue
		}
		return &dfsv1.AcquireLeaseReply{
			Config: co.Calls.Sealed(co.Records.Config(id, &again)), LeaseMs: time.Until(lease.Until).Milliseconds(),
			MinReplicas: uint32(co.Settings().MinReplicas), First: first, ReadOnly: may == readOnly,
			RequiredSeq: uint64(again.RequiredSeq), RequiredLength: again.RequiredLength, Joining: dfs.Recast[uint64](again.Joining),
		}, again, nil
	}
}

// Unused reports whether a chunk was created in this term, has never had a lease, and still has its
// first configuration. Its lease need not wait until a replica is fenced.
func (co *Coordinator) Unused(id dfs.ChunkID) bool {
	if fresh, _ := co.Fleet.Leases.Used(id); !fresh {
		return false
	}
	r, err := co.Records.Chunk(id)
	return err == nil && r.Version == dfs.Version(r.Birth)
}

// fencedAt returns the version below which a file's chunks must not be written, or 0 if the file is
// gone.
func (co *Coordinator) fencedAt(inode dfs.InodeID) (dfs.Index, error) {
	v, err := co.Meta.View()
	if err != nil {
		return 0, err
	}
	defer v.Close()
	n, _, err := v.Inode(inode)
	return n.FencedAt, err
}

// Unsynced returns the chunks of a file that may hold unsynced data, in any order. Only their
// primaries may accept writes without requesting a lease, except early in a term
// (AwaitFormerLeases).
func (co *Coordinator) Unsynced(inode dfs.InodeID) []dfs.ChunkID {
	return slices.DeleteFunc(co.Fleet.Leases.UnsyncedOf(inode), func(id dfs.ChunkID) bool {
		r, err := co.Records.Chunk(id)
		return err == nil && r.Inode != inode // the file has lost it to a snapshot
	})
}

// UnsyncedConfigs returns the configurations of a file's chunks that may hold unsynced data, in
// order, starting at index first and limited to count. These are the chunks whose lease was not
// released after a sync, those whose state is still unknown early in a term or after a power
// failure, and the last chunk of an open tail.
func (co *Coordinator) UnsyncedConfigs(v *fsm.View, id dfs.InodeID, n *namespace.Inode, first int64, count int) ([]*dfsv1.ChunkConfig, error) {
	ids := append(co.Fleet.Leases.UnsyncedOf(id), co.recovery.InDoubt(id)...)
	slices.Sort(ids)
	ids = slices.Compact(ids)
	if n.TailOpen {
		last, ok, err := v.FileChunk(id, n.Chunks-1)
		if err != nil {
			return nil, err
		}
		if ok && !slices.Contains(ids, last) {
			ids = append(ids, last)
		}
	}
	if co.Fleet.Inherited.Incomplete() {
		var inner error
		left := count
		err := v.FileChunks(id, first, func(_ int64, c dfs.ChunkID) bool {
			var r chunks.Record
			var ok bool
			if r, ok, inner = v.Chunk(c); ok && co.Fleet.Inherited.MayInheritUnsynced(&r, co.BeganAt) && !slices.Contains(ids, c) {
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
			co.Fleet.Leases.Forget(c)
			continue
		}
		if fsm.OnlySeed(n, []*dfsv1.ChunkConfig{config}) { // the Raft log has all its bytes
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
// deleted chunk, and for a coded one, whose record has its length.
func (co *Coordinator) Reachable(id dfs.ChunkID) bool {
	r, err := co.Records.Chunk(id)
	return err != nil || r.Coded != nil || slices.ContainsFunc(r.Replicas, co.Fleet.Alive)
}
