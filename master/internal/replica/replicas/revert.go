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
	"dfs/master/internal/replica/chunkcalls"
	"dfs/master/internal/replica/chunkconfigs"
	"dfs/master/internal/replica/cluster"
	"dfs/master/internal/replica/records"
	"dfs/master/internal/replica/repairer"
	"dfs/master/internal/replica/unsynced"
	"dfs/master/internal/state/flaw"
	dfsv1 "dfs/proto/dfs/v1"
)

// A revert is an administrator's order to accept data loss and continue with a chunk's best
// surviving replica. Without one, a chunk waits indefinitely for replicas that may be better than
// the available ones (MayReduceTo), because only an administrator knows which disks will not
// return.

// JustStarted is the refusal of a leader that is in safe mode.
const JustStarted = "the master has just started and does not know yet which replicas the chunkservers have. Try again in a minute"

// RevertOptions are those of a revert.
type RevertOptions struct {
	Plan bool // change no configuration
	// Named means that the administrator has named the chunk's file, and not a directory above it.
	Named bool
}

// Revert makes a chunk continue with its best available replica and drops all others, including
// those on dead chunkservers. It returns the chosen replica,
// or nil if the chunk needs no revert or refusal explains why not and what to do. Another call
// continues after a failure. A server that returns before the last step has its replica compared
// and considered.
func (rs *Replicas) Revert(ctx context.Context, id dfs.ChunkID, o RevertOptions) (taken *Remnant, refusal string, err error) {
	if rs.Fleet.SafeMode().On {
		return nil, JustStarted, nil
	}
	if err := rs.Repairer.Defects.FindShortLogs(ctx, id); err != nil && !records.IsGone(err) {
		return nil, "", err
	}
	if r, err := rs.Records.Chunk(id); err == nil {
		all := rs.remnants(id, &r)
		if damaged := damagedFragment(&r, all); damaged != nil {
			return rs.giveUpBlocks(ctx, id, all, damaged, o.Plan)
		}
		if r.Coded != nil && !mayBeRead(&r, all) {
			return rs.revertToStray(ctx, id, &r, o.Plan)
		}
		if rs.needsRevert(id, &r, all) && !slices.ContainsFunc(all, func(m Remnant) bool { return !m.available() }) {
			_, _, _ = rs.Configs.Activate(ctx, id) // all servers are available, so compare the replicas first; revert sees the result
		}
	}
	return rs.revert(ctx, id, o)
}

// revert is the part of Revert that runs under the chunk's lock, after any comparison.
func (rs *Replicas) revert(ctx context.Context, id dfs.ChunkID, o RevertOptions) (taken *Remnant, refusal string, err error) {
	unlock, err := rs.Locks.Lock(ctx, id)
	if err != nil {
		return nil, "", err
	}
	defer unlock()
	r, err := rs.Records.Chunk(id)
	if records.IsGone(err) || id.IsStripe() {
		return nil, "", nil
	}
	if err != nil {
		return nil, "", err
	}
	all := rs.remnants(id, &r)
	if rs.canContinue(id, &r, all) {
		return nil, rs.awaitedDisk(ctx, id, &r, all), nil
	}
	if refusal := rs.awaitedServer(all); refusal != "" {
		return nil, refusal, nil
	}
	if r.Coded != nil {
		return nil, tooFewFragments(id, &r), nil
	}
	best, end, refusal := rs.bestOf(ctx, id, all)
	if best == nil && refusal == "" {
		return rs.revertToEmpty(ctx, id, r, all, o)
	}
	if refusal != "" || o.Plan {
		return best, refusal, nil
	}
	revertedTo, err := rs.revertedTo(id, best, end, &r)
	if err != nil {
		return nil, "", err
	}
	if !records.UpToDate(best.ID, &r) {
		if r, err = rs.enroll(ctx, id, r, best.ID); err != nil {
			return nil, "", err
		}
	}
	if refusal := rs.returnedServer(all); refusal != "" {
		return nil, refusal, nil
	}
	if err := rs.Unsynced.Accept(ctx, id, r, unsynced.Acceptance{Replicas: []dfs.ServerID{best.ID}, Log: end, RevertedTo: revertedTo, Why: revertReason}); err != nil {
		return nil, "", err
	}
	return best, "", nil
}

// mayEmpty reports whether a revert may make a chunk without a readable log continue as an empty
// one. Every member must confirm that its log is gone, unless none was ever synced the masters
// have its bytes, or its whole file waits for it. Otherwise a revert would destroy the data on
// disks that are merely switched off or unmounted.
func (rs *Replicas) mayEmpty(id dfs.ChunkID, r *chunks.Record, all []Remnant) bool {
	c := rs.Unsynced.MarkOf(r.Inode).Chunk(id)
	confirmed := len(rs.withoutLog(r, all)) == len(r.Replicas)
	seeded := !r.Born && len(r.Seed) > 0
	return r.Inode != 0 && r.Replicated() && (c != nil && !c.GetLogSynced() || confirmed || seeded || rs.hidesEnd(r, all))
}

// hidesEnd reports whether only absent disks of available servers may know the length of a chunk's
// file.
func (rs *Replicas) hidesEnd(r *chunks.Record, all []Remnant) bool {
	if !rs.Fleet.AwaitsDisk(r) || slices.ContainsFunc(all, func(m Remnant) bool { return !m.available() }) {
		return false
	}
	v, err := rs.Meta.View()
	if err != nil {
		return false
	}
	defer v.Close()
	n, _, err := v.Inode(r.Inode)
	return err == nil && n.TailOpen && n.Length < r.Start()+n.ChunkSize()
}

// withoutLog returns the available members that have all their disks, but no log.
func (rs *Replicas) withoutLog(r *chunks.Record, all []Remnant) (servers []dfs.ServerID) {
	for _, m := range all {
		if m.available() && m.defect == repairer.DefectMissing && slices.Contains(r.Replicas, m.ID) && rs.Fleet.DisksPresent(m.ID) {
			servers = append(servers, m.ID)
		}
	}
	return servers
}

// revertToEmpty is the end of revert for a chunk of which no log can be read. The replica that it
// returns is a missing one.
func (rs *Replicas) revertToEmpty(ctx context.Context, id dfs.ChunkID, r chunks.Record, all []Remnant, o RevertOptions) (*Remnant, string, error) {
	if !rs.mayEmpty(id, &r, all) {
		return nil, nothingLeft(id, &r, all), nil
	}
	if !o.Named && rs.Fleet.AwaitsDisk(&r) {
		return nil, "its data may be on a disk that is not mounted or has failed. Bring that disk back. If it will not return, revert the file by its name", nil
	}
	servers := rs.withoutLog(&r, all)
	if len(servers) == 0 {
		placed, err := rs.Place(ctx, r.Class, r.Replication, 0, 1<<r.ChunkSizeLog2)
		if err != nil { // too few servers are left for even an empty chunk
			return nil, nothingLeft(id, &r, all), nil
		}
		servers = dfs.Recast[dfs.ServerID](placed)
	}
	server, _ := rs.Fleet.Lookup(servers[0])
	taken := &Remnant{server, repairer.DefectMissing}
	if refusal := rs.returnedServer(all); refusal != "" {
		return nil, refusal, nil
	}
	revertedTo, err := rs.revertedTo(id, taken, nil, &r)
	if err == nil && !o.Plan {
		err = rs.Unsynced.Accept(ctx, id, r, unsynced.Acceptance{Replicas: servers, RevertedTo: revertedTo, Why: revertReason})
	}
	return taken, "", err
}

// revertedTo returns the version from which a replica may lack mutations that a snapshot needs, or
// nil if it lacks none. A member that has only lost unsynced writes lacks none, because snapshots
// are synced.
func (rs *Replicas) revertedTo(id dfs.ChunkID, best *Remnant, end *dfsv1.ReplicaState, r *chunks.Record) (*uint64, error) {
	if rs.Unsynced.LacksOnlyUnsynced(id, r, best.ID, end) {
		return nil, nil
	}
	if dfs.Seq(end.GetSeq()) < r.RequiredSeq {
		return new(end.GetLastVersion()), nil
	}
	v, err := rs.Meta.View()
	if err != nil {
		return nil, err
	}
	defer v.Close()
	totals, err := v.SnapshotTotals()
	if totals.GetSnapshots() == 0 || records.UpToDate(best.ID, r) && best.defect == repairer.DefectUnsynced {
		return nil, err
	}
	return new(end.GetLastVersion()), err
}

const revertReason = "an administrator reverted it to the best surviving replica"

// enroll records a replica as up to date. A new configuration must include a member that was
// already up to date, so the replica first joins the existing members, which the caller then drops.
func (rs *Replicas) enroll(ctx context.Context, id dfs.ChunkID, r chunks.Record, server dfs.ServerID) (chunks.Record, error) {
	members := slices.DeleteFunc(slices.Clone(r.Replicas), func(s dfs.ServerID) bool { return !records.UpToDate(s, &r) })
	members = append(members[:min(len(members), dfs.MaxReplication-1)], server)
	r, err := rs.Configs.ReconfigureLosing(ctx, id, r, members, revertReason, &chunkconfigs.Loss{})
	if err == nil {
		rs.Repairer.Defects.Update(id, server, repairer.DefectStale, 0) // if the revert stops after this step, the replica is compared first
		err = rs.Records.CommitActivated(ctx, id, &r)
	}
	if err != nil {
		return r, err
	}
	return rs.Records.Chunk(id)
}

// awaitedServer returns a refusal that names a chunkserver that may still return or send its
// report, or "" if there is none.
func (rs *Replicas) awaitedServer(all []Remnant) (refusal string) {
	for _, m := range all {
		switch {
		case m.available() || m.State == cluster.Dead || m.defect == repairer.DefectMissing:
		case m.State == cluster.Live:
			return fmt.Sprintf(
				"chunkserver %s at %s is back but has not sent its chunk report yet. Try again in a minute if it is still necessary",
				m.ID, m.Addr)
		default:
			return fmt.Sprintf(
				"chunkserver %s at %s may have newer data, and its last heartbeat was %v ago. "+
					"Start it again with its disks. If it is permanently lost, try again when it has been down for %v",
				m.ID, m.Addr, time.Since(m.HeardAt).Round(time.Second), rs.Settings().DeadAfter)
		}
	}
	return ""
}

// returnedServer returns a refusal that names a chunkserver that is no longer dead, or "".
func (rs *Replicas) returnedServer(all []Remnant) (refusal string) {
	for _, m := range all {
		if now, known := rs.Fleet.Lookup(m.ID); known && m.State == cluster.Dead && now.State != cluster.Dead {
			return fmt.Sprintf("chunkserver %s at %s has just come back. Try again in a minute if it is still necessary", m.ID, m.Addr)
		}
	}
	return ""
}

// bestOf returns the best available replica: the one with the least defect, and then with the
// longest log. end is its state. best is nil if no replica can be read.
func (rs *Replicas) bestOf(ctx context.Context, id dfs.ChunkID, all []Remnant) (best *Remnant, end *dfsv1.ReplicaState, refusal string) {
	for _, m := range all {
		if !m.available() {
			continue
		}
		state, err := rs.Calls.Stat(ctx, m.ID, id)
		switch {
		case records.IsGone(err), errors.Is(err, dfserr.ErrCorrupt), flaw.Any(state, flaw.Unusable):
			continue
		case err != nil:
			return nil, nil, fmt.Sprintf("cannot query the replica on chunkserver %s at %s: %s. Try again", m.ID, m.Addr, dfserr.Words(err))
		}
		if best == nil || cmp.Or(cmp.Compare(best.defect, m.defect), cmp.Compare(state.GetLastVersion(), end.GetLastVersion()),
			cmp.Compare(state.GetSeq(), end.GetSeq())) > 0 {
			best, end = &m, state
		}
	}
	return best, end, ""
}

// nothingLeft returns the refusal for a chunk of which no replica can be read.
func nothingLeft(id dfs.ChunkID, r *chunks.Record, all []Remnant) string {
	var dead []string
	for _, m := range all {
		if !m.available() {
			dead = append(dead, m.Addr)
		}
	}
	switch down := strings.Join(dead, ", "); {
	case r.Inode == 0 && down == "":
		return fmt.Sprintf("no chunkserver has a replica of it, and only snapshots need it. "+
			"Accept the loss with 'dfs admin revert --give-up %s'", id)
	case r.Inode == 0:
		return fmt.Sprintf("no reachable chunkserver has a replica of it, and only snapshots need it. Start %s again with the original disks, "+
			"or accept the loss with 'dfs admin revert --give-up %s'", down, id)
	case down == "":
		return "no chunkserver has a replica of it. Bring back any disk that 'dfs admin fsck' names, restore the file from a copy elsewhere, or remove it"
	default:
		return fmt.Sprintf("no reachable chunkserver has a replica of it. Start %s again with the original disks, "+
			"restore the file from a copy elsewhere, or remove it", down)
	}
}

// awaitedDisk returns a refusal if the chunk's last complete replica is on a disk that may hang.
func (rs *Replicas) awaitedDisk(ctx context.Context, id dfs.ChunkID, r *chunks.Record, all []Remnant) (refusal string) {
	if r.Coded != nil || slices.ContainsFunc(all, func(m Remnant) bool { return m.available() && m.defect == 0 }) {
		return ""
	}
	for _, m := range all {
		if !m.available() || m.defect != repairer.DefectReadOnly {
			continue
		}
		if chunkcalls.DiskMayHang(rs.Calls.Stat(ctx, m.ID, id)) {
			return fmt.Sprintf("its last replica is on %s, whose disk hangs or which does not answer. "+
				"Wait for that chunkserver, or reboot its machine", m.Addr)
		}
	}
	return ""
}
