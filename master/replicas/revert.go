package replicas

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"dfs/internal/dfs"
	"dfs/internal/dfserr"
	"dfs/master/chunks"
	"dfs/master/cluster"
	dfsv1 "dfs/proto/dfs/v1"
)

// An administrator's order to go on with the best that is left of a chunk. By itself a chunk waits
// for ever for replicas that may be better than those that are there (maySucceed): only people know
// which disks will not come back.

// Revert has a chunk go on with the best replica that is there, and gives up all others, also those
// of dead chunkservers. With plan it only finds out. It returns that replica; nil: the chunk needs
// no order, or refusal says why it is not done, and what to do. A repetition goes on where one that
// failed has ended; whoever comes back before the last step is compared, and has a say.
func (rs *Replicas) Revert(ctx context.Context, id dfs.ChunkID, plan bool) (taken *Remnant, refusal string, err error) {
	if rs.fleet.safeMode().On {
		return nil, "the master has just started, and does not know yet what the chunkservers have. Repeat this in a minute", nil
	}
	if r, err := rs.chunkRecord(id); err == nil {
		all := rs.remnants(id, &r)
		if rs.needsRevert(id, &r, all) && !slices.ContainsFunc(all, func(m Remnant) bool { return !m.available() }) {
			_, _, _ = rs.activateChunk(ctx, id) // nobody is missing: they are compared first, and what has come of it is seen next
		}
	}
	return rs.revert(ctx, id, plan)
}

// revert is Revert once all that are there have been compared, if nobody is missing.
func (rs *Replicas) revert(ctx context.Context, id dfs.ChunkID, plan bool) (taken *Remnant, refusal string, err error) {
	unlock, err := rs.locks.Lock(ctx, id)
	if err != nil {
		return nil, "", err
	}
	defer unlock()
	r, err := rs.chunkRecord(id)
	if isGone(err) {
		return nil, "", nil
	}
	if err != nil {
		return nil, "", err
	}
	all := rs.remnants(id, &r)
	if rs.canContinue(id, &r, all) {
		return nil, "", nil
	}
	if refusal := rs.awaitedServer(all); refusal != "" {
		return nil, refusal, nil
	}
	best, refusal := rs.bestOf(ctx, id, all)
	if refusal != "" || plan {
		return best, refusal, nil
	}
	if !upToDate(best.ID, &r) {
		if r, err = rs.enroll(ctx, id, r, best.ID); err != nil {
			return nil, "", err
		}
	}
	for _, m := range all {
		if now, known := rs.fleet.lookup(m.ID); known && m.State == cluster.Dead && now.State != cluster.Dead {
			return nil, fmt.Sprintf("chunkserver %s at %s has just come back. Repeat this in a minute, should it still be necessary", m.ID, m.Addr), nil
		}
	}
	if _, err = rs.reconfigure(ctx, id, r, []dfs.ServerID{best.ID}, revertReason); err != nil {
		return nil, "", err
	}
	rs.repairs.updateDefects(id, best.ID, 0, defectUnsynced|defectStale|defectMissing) // nobody has more any more
	rs.repairs.changed(id)
	return best, "", nil
}

const revertReason = "an administrator has it go on with the best that is left"

// enroll puts a replica on record as one that is in step. No configuration is taken of which nobody
// was so before: it joins the others first, which are left out next.
func (rs *Replicas) enroll(ctx context.Context, id dfs.ChunkID, r chunks.Record, server dfs.ServerID) (chunks.Record, error) {
	members := slices.DeleteFunc(slices.Clone(r.Replicas), func(s dfs.ServerID) bool { return !upToDate(s, &r) })
	members = append(members[:min(len(members), dfs.MaxReplication-1)], server)
	r, err := rs.reconfigure(ctx, id, r, members, revertReason)
	if err == nil {
		rs.repairs.updateDefects(id, server, defectStale, 0) // should this be the last step: then it is compared first
		err = rs.commitActivated(ctx, id, &r)
	}
	if err != nil {
		return r, err
	}
	return rs.chunkRecord(id)
}

// awaitedServer says which chunkserver may still come back, or tell, by itself; empty: none.
func (rs *Replicas) awaitedServer(all []Remnant) (refusal string) {
	for _, m := range all {
		switch {
		case m.available() || m.State == cluster.Dead || m.defect == defectMissing:
		case m.State == cluster.Live:
			return fmt.Sprintf("chunkserver %s at %s is back, and has not told yet what it has. Repeat this in a minute, should it still be necessary", m.ID, m.Addr)
		default:
			return fmt.Sprintf("chunkserver %s at %s may have more, and was heard %v ago. Start it again with its disks. If it is gone for good, repeat this when it has been silent for %v",
				m.ID, m.Addr, time.Since(m.HeardAt).Round(time.Second), rs.Settings().DeadAfter)
		}
	}
	return ""
}

// bestOf returns the best replica that is there: by what is known against it, then by how far its
// log reaches.
func (rs *Replicas) bestOf(ctx context.Context, id dfs.ChunkID, all []Remnant) (best *Remnant, refusal string) {
	var end *dfsv1.ReplicaState
	var dead []string
	for _, m := range all {
		if !m.available() {
			dead = append(dead, m.Addr)
			continue
		}
		state, err := rs.statReplica(ctx, m.ID, id)
		switch {
		case isGone(err), errors.Is(err, dfserr.ErrCorrupt), state.GetUnusable():
			continue
		case err != nil:
			return nil, fmt.Sprintf("chunkserver %s at %s does not say what it has: %s. Repeat this", m.ID, m.Addr, dfserr.Words(err))
		}
		if best == nil || cmp.Or(cmp.Compare(best.defect, m.defect), cmp.Compare(state.GetLastVersion(), end.GetLastVersion()), cmp.Compare(state.GetSeq(), end.GetSeq())) > 0 {
			best, end = &m, state
		}
	}
	if best != nil {
		return best, ""
	}
	if len(dead) == 0 {
		return nil, "no chunkserver has anything of it any more. Take the file from a copy elsewhere, or remove it"
	}
	return nil, fmt.Sprintf("no chunkserver that is there has anything of it. Start %s again, with the disks; or take the file from a copy elsewhere, or remove it", strings.Join(dead, ", "))
}
