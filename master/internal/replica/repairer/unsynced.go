package repairer

import (
	"context"
	"slices"
	"time"

	"golang.org/x/sync/errgroup"

	"dfs/internal/dfs"
	"dfs/master/chunks"
	"dfs/master/fsm"
	"dfs/master/internal/replica/fleet"
	"dfs/master/internal/replica/records"
	"dfs/master/internal/replica/replicaenv"
)

// A chunk's primary is responsible for syncing it, and forgets this if it dies or loses power. The
// leader takes over the responsibility: it activates such chunks, and their new primary then syncs
// them.

const (
	unsyncedInterval = time.Second
	// noPrimaryTimeout is how long a chunk with unsynced data may be without a primary. It is also
	// the retry interval, and the limit on waiting for members that are away, because another
	// machine may lose power meanwhile.
	noPrimaryTimeout = 10 * time.Second
)

// RecordPowerLoss handles the reboot of a server's machine, which may have lost unsynced writes. It
// marks the server's replicas of the chunks known to be unsynced. RecordReportedUnsynced does the
// same for chunks that are reported later.
func (ds *Defects) RecordPowerLoss(server dfs.ServerID) {
	n := 0
	for _, id := range ds.Fleet.Leases.UnsyncedChunks() {
		if r, err := ds.Records.Chunk(id); err == nil && len(r.Replicas) > 1 && slices.Contains(r.Replicas, server) {
			n += btoi(ds.Update(id, server, DefectUnsynced, 0))
		}
	}
	ds.Log.Info("chunkserver's machine has rebooted", "server", server.String(), "unsynced_chunks", n)
}

// RecordReportedUnsynced handles a server's report that a chunk has unsynced data. The data may
// predate this term, and the primary may since have lost power together with the master.
func (ds *Defects) RecordReportedUnsynced(id dfs.ChunkID, server dfs.ServerID) {
	r, err := ds.Records.Chunk(id)
	if err != nil || !r.Replicated() || !slices.Contains(r.Replicas, server) {
		return
	}
	ds.Fleet.Leases.RecordUnsynced(id, r.Inode, r.Replicas[0])
	for _, s := range ds.Fleet.Rebooted(r.Replicas) {
		ds.Update(id, s, DefectUnsynced, 0)
	}
}

// stopAwaitingUnsynced marks a chunk's absent replicas as unsynced if two of its other servers have
// lost power, and one of them required writes too. Two power failures end the guarantee for
// unsynced writes, but MayReduceTo would count only one, and the replica that is short may soon
// leave.
func (ds *Defects) stopAwaitingUnsynced(id dfs.ChunkID, r *chunks.Record) {
	short := func(s dfs.ServerID) bool { return ds.Of(id, s)&(DefectStale|DefectMissing) != 0 }
	if rebooted := ds.Fleet.Rebooted(r.Replicas); len(rebooted) < 2 || !slices.ContainsFunc(rebooted, short) {
		return
	}
	for _, s := range r.Replicas {
		if !ds.Fleet.Alive(s) {
			ds.Update(id, s, DefectUnsynced, 0)
		}
	}
}

// markPowerLoss records DefectUnsynced for every replica for which MayLackUnsynced holds, once no
// more witnesses are expected.
func (r *Repairer) markPowerLoss(ctx context.Context) error {
	ds := r.Defects
	servers := ds.Fleet.Inherited.BeginMarking()
	if len(servers) == 0 {
		return nil
	}
	err := ds.Records.Walk(ctx, records.OnServers(servers...), func(_ *fsm.View, id dfs.ChunkID, rec *chunks.Record, _ fleet.States) {
		for _, s := range rec.Replicas {
			if slices.Contains(servers, s) && ds.Fleet.Inherited.MayLackUnsynced(s, rec) {
				ds.Update(id, s, DefectUnsynced, 0)
			}
		}
	}, func() {})
	if err == nil {
		ds.Fleet.Inherited.EndMarking(servers)
	}
	return err
}

// RecoveryStatus returns two flags for a heartbeat reply. sound means that the server has sent its
// chunk report and none of its replicas is stale. mayBeUnsynced means that its replicas may still
// lack writes that were lost in a power failure.
func (ds *Defects) RecoveryStatus(id dfs.ServerID, reg *fleet.Registration) (sound, mayBeUnsynced bool) {
	ds.mu.Lock()
	defer ds.mu.Unlock()
	noneStale, noneUnsynced := ds.recoveredLocked(id)
	reported, rebooted := ds.Fleet.Inherited.Recovery(id, reg, noneUnsynced)
	return reported && noneStale, rebooted
}

// unsyncedLoop activates the chunks that have unsynced data and either no primary or a replica with
// DefectUnsynced.
func (r *Repairer) unsyncedLoop(ctx context.Context) {
	for range replicaenv.Ticks(ctx, unsyncedInterval) {
		if r.Fleet.SafeMode().On {
			continue
		}
		states := r.Fleet.States()
		var g errgroup.Group
		g.SetLimit(activateParallelism)
		for _, id := range slices.Concat(r.Fleet.Leases.WithoutPrimary(noPrimaryTimeout), r.Defects.powerLossChunks()) {
			rec, err := r.Records.Chunk(id)
			if rec.Coded != nil {
				r.configs.ForgetCoded(id)
			}
			if err != nil || !noMemberAway(&rec, states, noPrimaryTimeout) {
				continue
			}
			g.Go(func() error {
				if err := r.synchronize(ctx, id); err != nil && !records.IsGone(err) {
					r.Log.Debug("cannot synchronize the unsynced data of a chunk yet", "chunk", id.String(), "error", err)
				}
				return ctx.Err()
			})
		}
		_ = g.Wait() // the only possible error is the context's
	}
}

// powerLossChunks returns the chunks that are known to have unsynced data and have a replica with
// DefectUnsynced. Chunks that only markPowerLoss has marked may be all of a server's, and are left
// to activateChunks.
func (ds *Defects) powerLossChunks() (ids []dfs.ChunkID) {
	ds.mu.Lock()
	defer ds.mu.Unlock()
	for _, d := range ds.byServer {
		if d.unsynced == 0 {
			continue
		}
		for _, id := range ds.Fleet.Leases.UnsyncedChunks() {
			if d.byChunk[id]&DefectUnsynced != 0 {
				ids = append(ids, id)
			}
		}
	}
	slices.Sort(ids)
	return slices.Compact(ids)
}
