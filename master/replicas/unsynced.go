package replicas

import (
	"context"
	"maps"
	"slices"
	"time"

	"golang.org/x/sync/errgroup"

	"dfs/internal/dfs"
)

// The duty to have a chunk synced goes with its primary, and with the power that the primary loses.
// The master takes it over: it has such chunks brought into step, and whoever is primary then syncs
// them.

const (
	unsyncedInterval = time.Second
	// noPrimaryTimeout is how long a chunk with unsynced data may have no primary, how long it waits for
	// members that are away, as the next one may lose power, and how long after a try there is
	// another.
	noPrimaryTimeout = 10 * time.Second
)

// recordPowerLoss notes that a server's machine was started anew: what was written there and not synced
// may be missing. That is so also of chunks that nobody has told of yet (tellUnsynced).
func (rs *Replicas) recordPowerLoss(server dfs.ServerID) {
	n := 0
	for _, id := range rs.fleet.unsyncedChunks() {
		if r, err := rs.chunkRecord(id); err == nil && len(r.Replicas) > 1 && slices.Contains(r.Replicas, server) {
			n += btoi(rs.repairs.updateDefects(id, server, defectUnsynced, 0))
		}
	}
	rs.cfg.Log.Info("a chunkserver's machine was started anew", "server", server.String(), "chunks that were not synced", n)
}

// recordReportedUnsynced takes a server's word that a chunk was not synced. It may be from before the reign,
// and its primary may have lost power since, with the master.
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

// recoveryStatus reports whether nothing on a server's disks is in doubt that was there when they came
// back, and whether its replicas may still lack what it lost with the power.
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

// unsyncedLoop has those chunks brought into step that have unsynced data and no primary, or a replica
// that may be short.
func (rs *Replicas) unsyncedLoop(ctx context.Context) {
	tick := time.NewTicker(unsyncedInterval)
	defer tick.Stop()
	for {
		select {
		case <-tick.C:
		case <-ctx.Done():
			return
		}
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
					rs.cfg.Log.Debug("unsynced data of a chunk are not in step yet", "chunk", id.String(), "error", err)
				}
				return ctx.Err()
			})
		}
		_ = g.Wait() // only ever the context's end
	}
}

// powerLossChunks returns the chunks that are known to have unsynced data, and have a replica that may be
// short. The untold ones may be all of a server's, and are left to settleChunks.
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

// unsyncedChunks returns the chunks that may have unsynced data.
func (f *fleet) unsyncedChunks() []dfs.ChunkID {
	f.mu.Lock()
	defer f.mu.Unlock()
	return slices.Sorted(maps.Keys(f.unsynced.chunks))
}

// rebooted returns those of some servers whose machines have lost power, and may lack something.
func (f *fleet) rebooted(servers []dfs.ServerID) (list []dfs.ServerID) {
	f.mu.Lock()
	defer f.mu.Unlock()
	for _, id := range servers {
		if s := f.registrations[id]; s != nil && s.rebooted && len(servers) > 1 {
			list = append(list, id)
		}
	}
	return list
}

// withoutPrimary returns the chunks with unsynced data that have had no primary for a while.
func (f *fleet) withoutPrimary() (ids []dfs.ChunkID) {
	f.mu.Lock()
	defer f.mu.Unlock()
	now := time.Now()
	for id, u := range f.unsynced.chunks {
		if _, held := f.leases.Holder(id, now); held || now.Sub(u.at) < noPrimaryTimeout || now.Sub(u.triedAt) < noPrimaryTimeout {
			continue
		}
		u.triedAt = now
		f.unsynced.chunks[id] = u
		ids = append(ids, id)
	}
	slices.Sort(ids)
	return ids
}
