package replicas

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"time"

	"dfs/internal/dfs"
	"dfs/internal/dfserr"
	"dfs/master/chunks"
	"dfs/master/fsm"
	"dfs/master/repair"
	dfsv1 "dfs/proto/dfs/v1"
)

// Changing a chunk's configuration. Whoever does so holds the chunk's lock (Replicas.locks) from
// reading the record to the commit, so that reports about one chunk coalesce and a deletion never
// meets a copy.

// config describes a chunk's record to a client or a chunkserver.
func (rs *Replicas) config(id dfs.ChunkID, r *chunks.Record) *dfsv1.ChunkConfig {
	c := fsm.ConfigOf(id, r)
	rs.Fill(c)
	return c
}

// sealed is config for a chunkserver that has a replica.
func (rs *Replicas) sealed(c *dfsv1.ChunkConfig) *dfsv1.ChunkConfig {
	if rs.cfg.Permits != nil {
		rs.cfg.Permits.Seal(c)
	}
	return c
}

// Fill puts addresses into configurations that have only server ids.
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

// reconfigure commits a configuration of the given servers, primary first, in place of the one in
// r, and sees to it that those left out are fenced. It returns the new record. The caller holds the
// chunk's lock.
func (rs *Replicas) reconfigure(ctx context.Context, id dfs.ChunkID, r chunks.Record, replicas []dfs.ServerID, why string) (chunks.Record, error) {
	var dropped []dfs.ServerID
	for _, s := range r.Replicas {
		if !slices.Contains(replicas, s) {
			dropped = append(dropped, s)
		}
	}
	replicas = upToDateFirst(replicas, &r)
	rs.fleet.exclude(id, dropped)
	rs.fleet.keepInherited(id, &r)
	cmd := &dfsv1.ReconfigureCommand{Chunk: uint64(id), ExpectVersion: uint64(r.Version), Replicas: dfs.Recast[uint64](replicas)}
	// The outcome matters more than the caller's patience.
	pctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), reconfigureTimeout)
	_, err := rs.meta.Propose(pctx, &dfsv1.Command{Op: &dfsv1.Command_Reconfigure{Reconfigure: cmd}})
	cancel()
	if err != nil {
		if errors.Is(err, dfserr.ErrStaleVersion) || isGone(err) {
			// Refused: the exclusions did not come to be by this command.
			rs.fleet.committed(id, dropped)
		}
		rs.resolveSoon(id, dropped)
		return r, err
	}
	rs.fleet.committed(id, dropped)
	rs.resolveSoon(id, dropped)
	rs.fleet.revokeLease(id)
	for _, s := range dropped {
		// A stuck one cannot be deleted, and would keep its server's other disks in doubt for ever.
		if rs.repairs.defectsOf(id, s)&defectReadOnly != 0 {
			rs.repairs.updateDefects(id, s, 0, defectUnsynced|defectStale)
		}
	}
	now, err := rs.chunkRecord(id)
	if err != nil {
		return r, err
	}
	rs.cfg.Log.Info("chunk reconfigured", "chunk", id.String(), "from", r.Version, "to", now.Version,
		"replicas", len(now.Replicas), "dropped", len(dropped), "reason", why)
	rs.repairs.changed(id)
	return now, nil
}

// upToDate reports whether a server's replica is known to have everything acknowledged so far.
func upToDate(s dfs.ServerID, r *chunks.Record) bool {
	return slices.Contains(r.Replicas, s) && !slices.Contains(r.Joining, s)
}

// upToDateFirst orders the servers of a configuration that follows r: the primary is one that has
// everything.
func upToDateFirst(replicas []dfs.ServerID, r *chunks.Record) []dfs.ServerID {
	ordered := slices.Clone(replicas)
	slices.SortStableFunc(ordered, func(a, b dfs.ServerID) int {
		return cmp.Compare(btoi(upToDate(b, r)), btoi(upToDate(a, r)))
	})
	return ordered
}

// reconfigureTimeout bounds waiting for a configuration to be committed.
const reconfigureTimeout = 30 * time.Second

// resolveSoon has exclusions resolved without waiting for it.
func (rs *Replicas) resolveSoon(id dfs.ChunkID, dropped []dfs.ServerID) {
	for _, s := range dropped {
		rs.background(func(ctx context.Context) { rs.resolveExclusion(ctx, exclusion{chunk: id, server: s}) })
	}
}

// resolveExclusion has a server fence a replica that is out of its chunk's configuration; whether
// it is then deleted or completed is the repair planner's decision. A server that cannot be told is
// tried again by the sweep, or its lease lapses. No lock is needed: what is fenced is below the
// present version, so a copy that joins the chunk meanwhile is not touched.
func (rs *Replicas) resolveExclusion(ctx context.Context, e exclusion) {
	if e.unsure {
		// A command of the same leader that is applied later settles the fate of the one in doubt.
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
	reporter dfs.ServerID // 0: a client
	reader   bool         // the client may only read the chunk
	full     bool         // nothing is wrong with the replica but that it cannot grow
	reason   string
}

// about reports whether a complaint is about the chunk's present configuration.
func (c *complaint) about(r *chunks.Record) bool {
	return r.Version == c.version && slices.Contains(r.Replicas, c.server)
}

// For how long a complaint about a primary that the master can reach must have been made again and
// again before it is believed, when a chunkserver makes it, and when a client does: the path
// between those two may be broken, but clients may also be many, on a busy machine.
const (
	repeatFor       = 3 * time.Second
	clientRepeatFor = 10 * time.Second
)

// handleComplaint decides about a complaint and returns the chunk's record as it then is, changed or
// not.
func (rs *Replicas) handleComplaint(ctx context.Context, c complaint) (chunks.Record, error) {
	r, err := rs.chunkRecord(c.chunk)
	if err != nil || !c.about(&r) {
		return r, err
	}
	// Without the lock: it may take until the server's serving lease is over.
	outcome := responsive
	if c.reporter != c.server {
		outcome = rs.checkLiveness(ctx, c.server)
	}
	if outcome == resumed { // who complains may try again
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
	if outcome == responsive && c.reporter != 0 && c.reporter != c.server && rs.fleet.busy() && !rs.complaints.repeated(c.chunk, c.server, c.version, repeatFor) {
		return r, nil // who complains may have heard too little
	}
	if outcome != stopped && c.server != c.reporter && slices.Contains(r.Replicas, c.reporter) && rs.accuserCutOff(ctx, c.reporter, c.server, r.Replicas) {
		other := c
		other.server, other.reason = c.reporter, "cut off: others reach "+c.server.String()+", of which it says: "+c.reason
		now, err := rs.excludeReplica(ctx, other, r)
		if err != nil || now.Version != r.Version {
			return now, err
		}
	}
	return rs.excludeReplica(ctx, c, r)
}

// acceptComplaint decides whether a complaint about a server that has not stopped costs the replica its
// place in the configuration.
//
// A complaint by a member of the chain about another, or about itself, is believed: those two must
// work together. (Which of the two is to go, takeComplaint asks witnesses.) That a replica is
// corrupt is believed of nobody but its own server (verifyReplica). A client only ever needs the
// primary; when a secondary does not answer it, it reads elsewhere, and a replica that merely
// cannot be read by someone keeps its place. What it says of the primary counts when it may write,
// and has been saying so for a while: both may just be very busy.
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

// excludeReplica commits a configuration without the replica complained of and without those on
// servers that are not alive, if those who are left may take their place. The caller holds the
// chunk's lock.
func (rs *Replicas) excludeReplica(ctx context.Context, c complaint, r chunks.Record) (chunks.Record, error) {
	// Under a new leader, servers that have not come back yet are not dropped with the one
	// complained of. That one has had its time once its serving lease is over.
	awaited := slices.DeleteFunc(slices.Clone(r.Replicas), func(s dfs.ServerID) bool { return s == c.server && rs.fleet.servingLeaseExpired(s) })
	if rs.fleet.returning(awaited, 3*rs.cfg.ServingLease) {
		return r, nil
	}
	left := slices.DeleteFunc(slices.Clone(r.Replicas), func(s dfs.ServerID) bool { return s == c.server || !rs.fleet.alive(s) })
	if !rs.mayReduceTo(c.chunk, &r, left) {
		if rs.keptLogThrottle.allow(c.chunk, c.server) {
			rs.cfg.Log.Warn("replica complained of stays: no other that is there has as much", "chunk", c.chunk.String(), "server", c.server.String(), "reason", c.reason)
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

// activateChunk has the primary of the chunk's configuration bring its replicas into step, and
// records what that means: replicas exist, a seed is stored, a cut is made. It returns the record
// and the primary's committed length. The caller does not hold the chunk's lock.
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

// recoverFrom reacts to a primary that failed a call of the master's: it goes through the complaint
// rules, and reports whether the configuration has changed since r, so that the call is worth
// making again.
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

// activated records what a successful Activate has done.
func (rs *Replicas) activated(ctx context.Context, id dfs.ChunkID, r chunks.Record, state *dfsv1.ReplicaState) (chunks.Record, int64, error) {
	length := state.GetLength()
	if r.Born && len(r.Seed) == 0 && !r.Unsettled {
		return r, length, nil
	}
	cmd := &dfsv1.CutDoneCommand{
		Chunk: uint64(id), CutVersion: uint64(r.CutVersion), SeedStored: len(r.Seed) > 0, Born: true, InStepVersion: uint64(r.Version),
	}
	if _, err := rs.meta.Propose(ctx, &dfsv1.Command{Op: &dfsv1.Command_CutDone{CutDone: cmd}}); err != nil {
		return r, length, err
	}
	now, err := rs.chunkRecord(id)
	return now, length, err
}
