package replicas

import (
	"context"
	"slices"
	"time"

	"golang.org/x/sync/errgroup"

	"dfs/internal/dfs"
	"dfs/master/chunks"
	"dfs/master/fsm"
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

// recordPowerLoss handles the reboot of a server's machine, which may have lost unsynced writes. It
// marks the server's replicas of the chunks known to be unsynced. recordReportedUnsynced does the
// same for chunks that are reported later.
func (rs *Replicas) recordPowerLoss(server dfs.ServerID) {
	n := 0
	for _, id := range rs.fleet.unsyncedChunks() {
		if r, err := rs.chunkRecord(id); err == nil && len(r.Replicas) > 1 && slices.Contains(r.Replicas, server) {
			n += btoi(rs.repairs.updateDefects(id, server, defectUnsynced, 0))
		}
	}
	rs.cfg.Log.Info("chunkserver's machine has rebooted", "server", server.String(), "unsynced_chunks", n)
}

// recordReportedUnsynced handles a server's report that a chunk has unsynced data. The data may
// predate this term, and the primary may since have lost power together with the master.
func (rs *Replicas) recordReportedUnsynced(id dfs.ChunkID, server dfs.ServerID) {
	r, err := rs.chunkRecord(id)
	if err != nil || !slices.Contains(r.Replicas, server) {
		return
	}
	rs.fleet.recordUnsynced(id, r.Inode, r.Replicas[0])
	for _, s := range rs.fleet.rebooted(r.Replicas) {
		rs.repairs.updateDefects(id, s, defectUnsynced, 0)
	}
}

// markPowerLoss records defectUnsynced for every replica for which mayLackUnsynced holds, once no
// more witnesses are expected.
func (rs *Replicas) markPowerLoss(ctx context.Context) error {
	servers := rs.fleet.beginMarking()
	if len(servers) == 0 {
		return nil
	}
	err := rs.walk(ctx, onServers(servers...), func(_ *fsm.View, id dfs.ChunkID, r *chunks.Record, _ serverStates) {
		for _, s := range r.Replicas {
			if slices.Contains(servers, s) && rs.fleet.mayLackUnsynced(s, r) {
				rs.repairs.updateDefects(id, s, defectUnsynced, 0)
			}
		}
	}, func() {})
	if err == nil {
		rs.fleet.endMarking(servers)
	}
	return err
}

// recoveryStatus returns two flags for a heartbeat reply. sound means that the server has sent its
// chunk report and none of its replicas is stale. mayBeUnsynced means that its replicas may still
// lack writes that were lost in a power failure.
func (rs *Replicas) recoveryStatus(id dfs.ServerID, s *registration) (sound, mayBeUnsynced bool) {
	rs.repairs.mu.Lock()
	defer rs.repairs.mu.Unlock()
	noneStale, noneUnsynced := rs.repairs.recoveredLocked(id)
	f := rs.fleet
	f.mu.Lock()
	defer f.mu.Unlock()
	now := time.Now()
	server, _ := f.state.Lookup(id, now)
	if s.rebooted && noneUnsynced && f.inherited.marks[id] == marked && !f.awaitsUnsyncedLocked(now) {
		s.rebooted = false
		delete(f.inherited.marks, id)
	}
	return server.Reported && noneStale, s.rebooted
}

// unsyncedLoop activates the chunks that have unsynced data and either no primary or a replica with
// defectUnsynced.
func (rs *Replicas) unsyncedLoop(ctx context.Context) {
	for range ticks(ctx, unsyncedInterval) {
		if rs.fleet.safeMode().On {
			continue
		}
		states := rs.servers()
		var g errgroup.Group
		g.SetLimit(activateParallelism)
		for _, id := range slices.Concat(rs.fleet.withoutPrimary(), rs.repairs.powerLossChunks()) {
			if r, err := rs.chunkRecord(id); err != nil || !noMemberAway(&r, states, noPrimaryTimeout) {
				continue
			}
			g.Go(func() error {
				if err := rs.synchronize(ctx, id); err != nil && !isGone(err) {
					rs.cfg.Log.Debug("cannot synchronize the unsynced data of a chunk yet", "chunk", id.String(), "error", err)
				}
				return ctx.Err()
			})
		}
		_ = g.Wait() // the only possible error is the context's
	}
}

// powerLossChunks returns the chunks that are known to have unsynced data and have a replica with
// defectUnsynced. Chunks that only markPowerLoss has marked may be all of a server's, and are left
// to activateChunks.
func (r *repairs) powerLossChunks() (ids []dfs.ChunkID) {
	r.mu.Lock()
	defer r.mu.Unlock()
	for _, d := range r.defects {
		if d.unsynced == 0 {
			continue
		}
		for _, id := range r.rs.fleet.unsyncedChunks() {
			if d.byChunk[id]&defectUnsynced != 0 {
				ids = append(ids, id)
			}
		}
	}
	slices.Sort(ids)
	return slices.Compact(ids)
}
