package replicas

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"strings"
	"time"

	"github.com/hashicorp/go-hclog"

	"dfs/internal/dfs"
	"dfs/internal/dfserr"
	"dfs/master/chunks"
	"dfs/master/fsm"
	"dfs/master/repair"
	dfsv1 "dfs/proto/dfs/v1"
)

// This file changes chunk configurations. The caller holds the chunk's lock (Replicas.locks) from
// reading the record until the commit, so that reports about one chunk coalesce and a deletion
// never races with a copy.

// config converts a chunk's record to a configuration for a client or a chunkserver.
func (rs *Replicas) config(id dfs.ChunkID, r *chunks.Record) *dfsv1.ChunkConfig {
	c := fsm.ConfigOf(id, r)
	rs.Fill(c)
	return c
}

// sealed adds the leader's seal (Permits.Seal) to a configuration that goes to one of its members.
func (rs *Replicas) sealed(c *dfsv1.ChunkConfig) *dfsv1.ChunkConfig {
	if rs.cfg.Permits != nil {
		rs.cfg.Permits.Seal(c)
	}
	return c
}

// Fill adds addresses to configurations that have only server ids.
func (rs *Replicas) Fill(configs ...*dfsv1.ChunkConfig) {
	rs.fleet.mu.Lock()
	defer rs.fleet.mu.Unlock()
	now := time.Now()
	for _, c := range configs {
		for _, r := range c.GetReplicas() {
			rs.fleet.addressLocked(r, now)
		}
	}
}

// reasonRepair begins the reason for a configuration that the repair planner has asked for.
const reasonRepair = "repair: "

// reconfigure replaces the configuration in r with the given servers, primary first, and starts
// fencing the dropped replicas. It returns the new record. The caller holds the chunk's lock.
func (rs *Replicas) reconfigure(ctx context.Context, id dfs.ChunkID, r chunks.Record, replicas []dfs.ServerID, why string) (chunks.Record, error) {
	return rs.reconfigureLosing(ctx, id, r, replicas, why, nil)
}

// reconfigureLosing is reconfigure to replicas that may lack the mutations from the version
// revertedTo on, unless that is nil. Later snapshots then lose their state of the chunk.
func (rs *Replicas) reconfigureLosing(
	ctx context.Context, id dfs.ChunkID, r chunks.Record, replicas []dfs.ServerID, why string, revertedTo *uint64,
) (chunks.Record, error) {
	var dropped []dfs.ServerID
	for _, s := range r.Replicas {
		if !slices.Contains(replicas, s) {
			dropped = append(dropped, s)
		}
	}
	replicas = upToDateFirst(replicas, &r)
	rs.fleet.exclude(id, dropped)
	rs.fleet.keepInherited(id, &r)
	cmd := &dfsv1.ReconfigureCommand{Chunk: uint64(id), ExpectVersion: uint64(r.Version), Replicas: dfs.Recast[uint64](replicas), RevertedTo: revertedTo}
	// Wait for the result even if the caller gives up.
	pctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), reconfigureTimeout)
	_, err := rs.meta.Propose(pctx, &dfsv1.Command{Op: &dfsv1.Command_Reconfigure{Reconfigure: cmd}})
	cancel()
	if err != nil {
		if errors.Is(err, dfserr.ErrStaleVersion) || isGone(err) {
			// The command was definitely refused, so its outcome is no longer in doubt.
			rs.fleet.committed(id, dropped)
		}
		rs.resolveSoon(id, dropped)
		return r, err
	}
	rs.fleet.committed(id, dropped)
	rs.resolveSoon(id, dropped)
	rs.fleet.revokeLease(id)
	for _, s := range dropped {
		// A read-only replica cannot be deleted, so its other defects would keep the server's other
		// disks suspect forever.
		if rs.repairs.defectsOf(id, s)&defectReadOnly != 0 {
			rs.repairs.updateDefects(id, s, 0, defectUnsynced|defectStale)
		}
	}
	now, err := rs.chunkRecord(id)
	if err != nil {
		return r, err
	}
	level := hclog.Info
	if strings.HasPrefix(why, reasonRepair) && rs.repairs.status().Chunks > fewChunks {
		level = hclog.Debug // logCopies sums these up
	}
	rs.cfg.Log.Log(level, "chunk reconfigured", "chunk", id.String(), "from", r.Version, "to", now.Version,
		"replicas", len(now.Replicas), "dropped", len(dropped), "reason", why)
	rs.repairs.changed(id)
	return now, nil
}

// upToDate reports whether a server's replica is a member that is not joining, and so by the record
// has all acknowledged writes.
func upToDate(s dfs.ServerID, r *chunks.Record) bool {
	return slices.Contains(r.Replicas, s) && !slices.Contains(r.Joining, s)
}

// upToDateFirst orders the servers of the configuration that follows r so that the primary is up to
// date.
func upToDateFirst(replicas []dfs.ServerID, r *chunks.Record) []dfs.ServerID {
	ordered := slices.Clone(replicas)
	slices.SortStableFunc(ordered, func(a, b dfs.ServerID) int {
		return cmp.Compare(btoi(upToDate(b, r)), btoi(upToDate(a, r)))
	})
	return ordered
}

// reconfigureTimeout bounds the wait for a configuration to be committed.
const reconfigureTimeout = 30 * time.Second

// resolveSoon resolves the exclusions of the dropped servers in the background.
func (rs *Replicas) resolveSoon(id dfs.ChunkID, dropped []dfs.ServerID) {
	for _, s := range dropped {
		rs.background(func(ctx context.Context) { rs.resolveExclusion(ctx, exclusion{chunk: id, server: s}) })
	}
}

// resolveExclusion makes a server fence a replica that has left its chunk's configuration. The
// repair planner later decides whether to delete or complete it. If the server does not answer,
// tickLoop retries until its serving lease expires. No lock is needed: only versions below the
// current one are fenced, so a copy that joins meanwhile is unaffected.
func (rs *Replicas) resolveExclusion(ctx context.Context, e exclusion) {
	if e.unsure {
		// Once a later command of this leader is applied, the outcome of the uncertain one is
		// final.
		_, err := rs.meta.Propose(ctx, &dfsv1.Command{Op: &dfsv1.Command_CutDone{CutDone: &dfsv1.CutDoneCommand{Chunk: uint64(e.chunk)}}})
		if err != nil && !isGone(err) {
			return
		}
		rs.fleet.committed(e.chunk, []dfs.ServerID{e.server})
	}
	r, err := rs.chunkRecord(e.chunk)
	item := replicaItem{chunk: e.chunk, version: r.Version - 1}
	switch {
	case isGone(err):
		v, err := rs.meta.View()
		if err != nil {
			return
		}
		item.version = dfs.Version(v.Index())
		v.Close()
	case err != nil:
		return
	case slices.Contains(r.Replicas, e.server):
		rs.fleet.fenced(e.chunk, e.server)
		return
	}
	done, err := rs.deleteReplicas(ctx, e.server, []replicaItem{item}, fenceOnly)
	if err != nil {
		rs.cfg.Log.Debug("excluded replica not fenced yet", "chunk", e.chunk.String(), "server", e.server.String(), "error", err)
		return
	}
	if done[e.chunk] {
		rs.fleet.fenced(e.chunk, e.server)
		rs.repairs.recordStray(e.chunk, repair.Stray{Server: e.server, Version: item.version})
	}
}

// liveReplicas counts the servers that are alive.
func (rs *Replicas) liveReplicas(replicas []dfs.ServerID) int {
	n := 0
	for _, s := range replicas {
		if rs.fleet.alive(s) {
			n++
		}
	}
	return n
}

// complaint is a report that a replica could not be used.
type complaint struct {
	chunk    dfs.ChunkID
	version  dfs.Version
	server   dfs.ServerID
	reporter dfs.ServerID // 0 for a client
	reader   bool         // the client may only read the chunk
	full     bool         // the replica is healthy, but has no space to grow
	reason   string
}

// about reports whether the complaint concerns a member of the chunk's current configuration.
func (c *complaint) about(r *chunks.Record) bool {
	return r.Version == c.version && slices.Contains(r.Replicas, c.server)
}

// How long a complaint about a primary that the leader can reach must recur before it is accepted,
// from a chunkserver and from a client. The path between the two may really be broken, but a client
// may also be one of many on a busy machine.
const (
	repeatFor       = 3 * time.Second
	clientRepeatFor = 10 * time.Second
)

// handleComplaint acts on a complaint and returns the chunk's resulting record, which may be
// unchanged.
func (rs *Replicas) handleComplaint(ctx context.Context, c complaint) (chunks.Record, error) {
	r, err := rs.chunkRecord(c.chunk)
	if err != nil || !c.about(&r) {
		return r, err
	}
	// Check before taking the lock, because this may last until the server's serving lease expires.
	outcome := responsive
	if c.reporter != c.server {
		outcome = rs.checkLiveness(ctx, c.server)
	}
	if outcome == resumed { // the reporter can retry
		return rs.chunkRecord(c.chunk)
	}
	unlock, err := rs.locks.Lock(ctx, c.chunk)
	if err != nil {
		return chunks.Record{}, err
	}
	defer unlock()
	if r, err = rs.chunkRecord(c.chunk); err != nil || !c.about(&r) {
		return r, err
	}
	if outcome != stopped && !rs.acceptComplaint(c, &r) {
		rs.repairs.observe(c.chunk)
		return r, nil
	}
	if outcome == responsive && c.reporter != 0 && c.reporter != c.server && rs.fleet.busy(c.reporter, c.server) &&
		!rs.complaints.repeated(c.chunk, c.server, c.version, repeatFor) {
		return r, nil // the reporter may have timed out only because machines are busy
	}
	if outcome != stopped && c.server != c.reporter && slices.Contains(r.Replicas, c.reporter) && rs.accuserCutOff(ctx, c.reporter, c.server, r.Replicas) {
		other := c
		other.server, other.reason = c.reporter, "partitioned: other servers can reach "+c.server.String()+", which it reported as: "+c.reason
		now, err := rs.excludeReplica(ctx, other, r)
		if err != nil || now.Version != r.Version {
			return now, err
		}
	}
	return rs.excludeReplica(ctx, c, r)
}

// acceptComplaint decides whether a complaint about a server that has not stopped should drop its
// replica from the configuration.
//
// It accepts a member's complaint about itself, and the primary's complaint about a secondary,
// because the chain must work together. (handleComplaint asks witnesses which of the two to drop.)
// Only a replica's own server can establish that it is corrupt (verifyReplica). A client needs only
// the primary: if a secondary does not answer, the client reads elsewhere and the replica stays. A
// complaint about the primary counts only if the reporter may write and has repeated it for a
// while, because both sides may just be very busy.
func (rs *Replicas) acceptComplaint(c complaint, r *chunks.Record) bool {
	switch {
	case c.full:
		return c.reporter == c.server && rs.repairs.growsWithout(r, c.server)
	case c.reporter == c.server:
		return true
	case c.reporter == r.Replicas[0]:
		return true
	case c.server != r.Replicas[0], c.reader:
		return false
	}
	timeout := repeatFor
	if c.reporter == 0 {
		timeout = clientRepeatFor
	}
	return rs.complaints.repeated(c.chunk, c.server, c.version, timeout)
}

// excludeReplica commits a configuration without the reported replica and without those on servers
// that are not alive, if mayReduceTo allows it. The caller holds the chunk's lock.
func (rs *Replicas) excludeReplica(ctx context.Context, c complaint, r chunks.Record) (chunks.Record, error) {
	// Early in a term, do not drop servers that have not registered yet along with the reported
	// one. The reported server is awaited only until its serving lease expires.
	awaited := slices.DeleteFunc(slices.Clone(r.Replicas), func(s dfs.ServerID) bool { return s == c.server && rs.fleet.servingLeaseExpired(s) })
	if rs.fleet.returning(awaited, 3*rs.cfg.ServingLease) {
		return r, nil
	}
	left := slices.DeleteFunc(slices.Clone(r.Replicas), func(s dfs.ServerID) bool { return s == c.server || !rs.fleet.alive(s) })
	if !rs.mayReduceTo(c.chunk, &r, left) && !rs.mayReduceGiven(c.chunk, &r, left, rs.askUnreported(ctx, c.chunk, &r, left)) {
		if rs.keptLogThrottle.allow(c.chunk, c.server) {
			rs.cfg.Log.Warn("keeping replica that was reported as failed: no other reachable replica is as complete",
				"chunk", c.chunk.String(), "server", c.server.String(), "reason", c.reason)
		}
		rs.repairs.observe(c.chunk)
		return r, nil
	}
	now, err := rs.reconfigure(ctx, c.chunk, r, left, c.reason)
	if err != nil {
		return r, err
	}
	rs.complaints.forget(c.chunk)
	return now, nil
}

// activateChunk makes the primary activate the chunk's configuration, and commits the result: the
// replicas exist, a seed is stored and a pending truncation is applied. It returns the record and
// the primary's committed length. The caller must not hold the chunk's lock.
func (rs *Replicas) activateChunk(ctx context.Context, id dfs.ChunkID) (chunks.Record, int64, error) {
	for {
		r, err := rs.chunkRecord(id)
		if err != nil {
			return r, 0, err
		}
		if err := rs.awaitFence(ctx, id, &r); err != nil {
			return r, 0, err
		}
		suspects := rs.suspects(id, &r)
		state, err := rs.activate(ctx, rs.config(id, &r), suspects)
		if err == nil {
			rs.clearCompared(id, suspects)
			return rs.activated(ctx, id, r, state)
		}
		if ctx.Err() != nil {
			return r, 0, err
		}
		if now, changed := rs.recoverFrom(ctx, id, r, err); !changed {
			return now, 0, err
		}
	}
}

// recoverFrom handles a failed call from the leader to a primary, and treats an unreachable primary
// as the subject of a complaint. It reports whether the configuration has changed since r, so that
// a retry is worthwhile.
func (rs *Replicas) recoverFrom(ctx context.Context, id dfs.ChunkID, r chunks.Record, cause error) (chunks.Record, bool) {
	if now, err := rs.chunkRecord(id); err != nil || now.Version != r.Version {
		return now, err == nil
	}
	unreachable := errors.Is(cause, dfserr.ErrUnavailable) || errors.Is(cause, dfserr.ErrRefused) || errors.Is(cause, context.DeadlineExceeded)
	if !unreachable {
		return r, false
	}
	now, err := rs.handleComplaint(ctx, complaint{chunk: id, version: r.Version, server: r.Replicas[0], reason: "master: " + cause.Error()})
	return now, err == nil && now.Version != r.Version
}

// activated commits the result of a successful activation, unless the record already shows it.
func (rs *Replicas) activated(ctx context.Context, id dfs.ChunkID, r chunks.Record, state *dfsv1.ReplicaState) (chunks.Record, int64, error) {
	length := state.GetLength()
	if r.Born && len(r.Seed) == 0 && !r.NeedsActivation {
		return r, length, nil
	}
	cmd := &dfsv1.CutDoneCommand{
		Chunk: uint64(id), CutVersion: uint64(r.TruncateVersion), SeedStored: len(r.Seed) > 0, Born: true, InStepVersion: uint64(r.Version),
	}
	if _, err := rs.meta.Propose(ctx, &dfsv1.Command{Op: &dfsv1.Command_CutDone{CutDone: cmd}}); err != nil {
		return r, length, err
	}
	now, err := rs.chunkRecord(id)
	return now, length, err
}
