package replicas

import (
	"context"
	"fmt"
	"slices"
	"time"

	"dfs/internal/dfs"
	"dfs/internal/dfserr"
	"dfs/master/chunks"
	"dfs/master/fsm"
	"dfs/master/internal/replica/cluster"
	"dfs/master/internal/replica/fleet"
	"dfs/master/internal/replica/records"
	"dfs/master/internal/replica/repairer"
	dfsv1 "dfs/proto/dfs/v1"
)

// Forget removes a dead chunkserver that no chunk lists from the known servers, so that safe mode
// no longer waits for it. Otherwise refusal explains why not, and what to do. With plan it only
// checks. An unknown server counts as already forgotten. If the server returns later, it is treated
// as new.
func (rs *Replicas) Forget(ctx context.Context, id dfs.ServerID, plan bool) (refusal string, err error) {
	s, ok := rs.Fleet.Lookup(id)
	if !ok {
		return "", nil
	}
	switch silent := time.Since(s.HeardAt).Round(time.Second); {
	case s.State == cluster.Live:
		return fmt.Sprintf("it is live. Stop it, and try again when it has been down for %v", rs.Settings().DeadAfter), nil
	case s.State != cluster.Dead:
		return fmt.Sprintf("the master has had no heartbeat from it for %v, and declares it dead after %v. Try again then",
			silent, rs.Settings().DeadAfter), nil
	}
	if !rs.Fleet.BeginForget(id) {
		return "", dfserr.Errorf(dfserr.ErrBusy, "forget chunkserver %s", id)
	}
	forgotten := false
	defer func() { rs.Fleet.EndForget(id, forgotten) }()
	listed, last, err := rs.chunksOf(ctx, id)
	switch {
	case err != nil:
		return "", err
	case last > 0:
		return fmt.Sprintf(
			"%d of its chunks have no replica on any other chunkserver that is not dead, or too few fragments. "+
				"Start it again with its disks. "+
				"If that is impossible, 'dfs admin fsck /' shows what is left of each file and how to recover it",
			last), nil
	case listed > 0:
		return fmt.Sprintf(
			"%d of its chunks have not been re-replicated yet. Try again when 'dfs admin report' shows no under-replicated blocks. "+
				"That requires as many other chunkservers with free space as the files have replicas or fragments",
			listed), nil
	}
	if plan {
		return "", nil
	}
	_, err = rs.Meta.Propose(ctx, &dfsv1.Command{Op: &dfsv1.Command_Server{Server: &dfsv1.ServerCommand{Server: uint64(id)}}})
	if err != nil {
		return "", err
	}
	forgotten = true
	rs.Log.Info("chunkserver forgotten", "server", id.String(), "addr", s.Addr)
	return "", nil
}

// chunksOf counts the chunks that list a server (listed), and those among them that have no
// replica, or too few fragments, on the other servers that are not dead (last).
func (rs *Replicas) chunksOf(ctx context.Context, id dfs.ServerID) (listed, last int64, err error) {
	err = rs.Records.Walk(ctx, records.OnServers(id), func(_ *fsm.View, c dfs.ChunkID, r *chunks.Record, states fleet.States) {
		listed++
		others := slices.DeleteFunc(slices.Clone(r.Replicas), func(s dfs.ServerID) bool {
			return s == id || dfs.IsNoServer(s) || states[s].State == cluster.Dead ||
				rs.Repairer.Defects.Of(c, s)&repairer.DefectMissing != 0
		})
		if len(others) < r.Needed() {
			last++
		}
	}, func() {})
	return listed, last, err
}
