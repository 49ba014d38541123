package chunkserver

import (
	"cmp"
	"context"
	"errors"
	"time"

	"dfs/chunkserver/store"
	"dfs/internal/dfs"
	"dfs/internal/dfserr"
	dfsv1 "dfs/proto/dfs/v1"
)

// maxDeletes bounds one DeleteReplicas call.
const maxDeletes = 100_000

// Stat describes this server's replica or fragment. If exact is set, only the active primary
// answers, and it returns the committed length.
func (h *handlers) Stat(ctx context.Context, req *dfsv1.ChunkStatRequest) (*dfsv1.ChunkStatReply, error) {
	s := h.srv
	if err := s.authorizeStat(ctx, req); err != nil {
		return nil, err
	}
	c, err := s.chunks.acquire(dfs.ChunkID(req.GetChunk()))
	if err != nil {
		return nil, err
	}
	defer s.chunks.release(c)
	if req.GetVerify() {
		err = c.verify(ctx, req.GetMend() && !c.id.IsStripe())
	}
	damage, irreparable := errors.AsType[store.IrreparableError](err)
	if err != nil && !irreparable {
		return nil, err
	}
	if req.GetExact() {
		if err := c.orBusy(ctx, func(ctx context.Context) error { return c.makeExact(ctx, req) }); err != nil {
			return nil, err
		}
	}
	leave, err := s.store().AdmitStat(c.id) // repair keeps asking for as long as a disk hangs
	if err != nil {
		return nil, err
	}
	defer leave()
	state, err := c.describe()
	if err != nil {
		return nil, err
	}
	if req.GetVersion() > state.GetVersion() {
		return nil, dfserr.Errorf(dfserr.ErrStaleVersion, "stat of chunk %s version %d: this replica has version %d",
			c.id, req.GetVersion(), state.GetVersion())
	}
	state.Irreparable, state.HasAllIntact = irreparable, damage.HasAllIntact
	switch asOf := dfs.Index(req.GetAsOf()); {
	case c.id.IsStripe():
		err = s.describeFragment(state, asOf)
	case asOf != 0:
		state.Length, err = c.lengthAsOf(asOf, !req.GetExact())
	}
	if err != nil {
		return nil, err
	}
	return &dfsv1.ChunkStatReply{Replica: state}, nil
}

// makeExact makes this server the active primary, and carries out the holds of a Stat request.
func (c *chunk) makeExact(ctx context.Context, req *dfsv1.ChunkStatRequest) error {
	version := dfs.Version(req.GetVersion())
	if req.GetHoldWrites() {
		if err := c.holdWrites(ctx, version, req.GetSkipSync()); err != nil || !req.GetHoldAppends() {
			return err
		}
	}
	v, err := c.primaryView(ctx, version)
	switch {
	case err != nil:
		return err
	case v.ownerless && req.GetAsOf() == 0:
		return errOwnerless(c.id)
	case req.GetHoldAppends():
		return c.holdAppends(ctx, v)
	case dfs.Index(req.GetAsOf()) > dfs.Index(v.version):
		return c.confirmFinal(ctx, v, dfs.Index(req.GetAsOf()))
	}
	return nil
}

// maxVerifies bounds the concurrent on-demand verifications.
const maxVerifies = 2

// verify checks the whole log and, if asked to, repairs it. It reports remaining corruption to the
// master, as the scrubber does, and returns no error for it but store.IrreparableError. ErrBusy:
// maxVerifies is reached.
func (c *chunk) verify(ctx context.Context, repair bool) error {
	select {
	case c.srv.verifying <- struct{}{}:
	default:
		return dfserr.Errorf(dfserr.ErrBusy, "verify chunk %s: too many verifications are in progress", c.id)
	}
	defer func() { <-c.srv.verifying }()
	rep, err := c.open()
	if err != nil {
		return err
	}
	err = rep.Verify(ctx, nil)
	if state, _ := rep.State(); err == nil && repair && state.Corrupt { // its lost blocks have been overwritten
		err = dfserr.Errorf(dfserr.ErrCorrupt, "%s", state.CorruptReason)
	}
	if !errors.Is(err, dfserr.ErrCorrupt) {
		return err
	}
	if repair {
		repairErr := c.repair(ctx)
		if repairErr == nil {
			return nil
		}
		c.srv.log.Warn("cannot repair replica", "chunk", c.id, "error", repairErr)
		if _, ok := errors.AsType[store.IrreparableError](repairErr); ok {
			return c.reportIfCorrupt(repairErr)
		}
	}
	_ = c.reportIfCorrupt(err) // Stat's reply shows the corruption
	return nil
}

// probeTimeout is how long a probed server may take to answer before it counts as unreachable.
const probeTimeout = time.Second

// Probe reports whether this server can reach another one.
func (h *handlers) Probe(ctx context.Context, req *dfsv1.ProbeRequest) (*dfsv1.ProbeReply, error) {
	s, id := h.srv, dfs.ServerID(req.GetServer())
	addr, err := s.members.lookup(id)
	if err != nil {
		return nil, err
	}
	ctx, cancel := context.WithTimeout(ctx, probeTimeout)
	defer cancel()
	return &dfsv1.ProbeReply{Reached: s.reachable(ctx, id, addr)}, nil
}

// describe returns the replica's state. ErrNotExist: there is none.
func (c *chunk) describe() (*dfsv1.ReplicaState, error) {
	rep, err := c.open()
	if err != nil {
		return nil, err
	}
	state, err := rep.State()
	if err != nil && !errors.Is(err, dfserr.ErrCorrupt) {
		return nil, err
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	out := &dfsv1.ReplicaState{
		Chunk: uint64(c.id), Server: uint64(c.srv.ID()), Version: uint64(state.Version), Seq: uint64(state.LastSeq),
		CommittedSeq: uint64(state.Committed), Length: state.Length, DiskBytes: state.DiskBytes, State: "valid",
		LastVersion: uint64(endOf(state).lastVersion()), CutVersion: uint64(state.TruncVersion), Discarded: rep.Discarded(),
		Old: rep.Stale(), Unusable: err != nil || state.Structural, DiskFailed: rep.OnFailedDisk(), CopyBytes: state.CopyBytes,
		Torn: rep.Torn(), DiskWritable: !rep.OnFailedDisk(), DiskHung: c.srv.store().Hung(c.id), Uncompared: !c.compared && rep.CaughtUpVersion() == 0,
	}
	for _, pin := range state.Pins {
		out.Pins = append(out.Pins, uint64(pin))
	}
	// Only the primary knows the current commit point; secondaries learn it from the next mutation.
	// A secondary reports the length of everything in its log.
	if c.role == rolePrimary && c.ready {
		out.CommittedSeq, out.Length = uint64(c.committed), c.commitLen
	}
	switch {
	case err != nil || state.Corrupt:
		out.State = "corrupt"
	case c.promised > state.Version:
		out.State = "copying"
	}
	return out, nil
}

// Activate makes the replicas of a new configuration equal. This server must be its primary.
func (h *handlers) Activate(ctx context.Context, req *dfsv1.ActivateRequest) (*dfsv1.ActivateReply, error) {
	s := h.srv
	cfg, err := s.configFor(ctx, req.GetConfig())
	if err != nil {
		return nil, err
	}
	if cfg.primary() != s.ID() {
		return nil, dfserr.Errorf(dfserr.ErrNotPrimary, "activate chunk %s version %d: its primary is server %s", cfg.chunk, cfg.version, cfg.primary())
	}
	c, err := s.chunks.acquire(cfg.chunk)
	if err != nil {
		return nil, err
	}
	defer s.chunks.release(c)
	if len(req.GetRestarted()) > 0 {
		if err := c.reactivate(ctx, cfg.version, req.GetRestarted()); err != nil {
			return nil, err
		}
	}
	if _, err := c.fullyPreparedView(ctx, cfg.version); err != nil {
		return nil, err
	}
	state, err := c.describe()
	if err != nil {
		return nil, err
	}
	return &dfsv1.ActivateReply{Replica: state}, nil
}

// reactivate makes an active primary prepare its replicas again, because some may have restarted.
// It first waits for a running activation, which may have prepared their previous processes.
func (c *chunk) reactivate(ctx context.Context, version dfs.Version, restarted []uint64) error {
	c.mu.Lock()
	f := c.primary.activating
	c.primary.gate.withdraw()
	c.mu.Unlock()
	if f != nil {
		if err := c.awaitActivation(ctx, f); err != nil {
			return err
		}
	}
	for _, id := range restarted {
		c.prepareAgain(version, dfs.ServerID(id))
	}
	return nil
}

// fullyPreparedView is like primaryView, but also ensures that every replica exists. It prepares at
// once the replicas that the chunk's first mutation would have created.
func (c *chunk) fullyPreparedView(ctx context.Context, version dfs.Version) (view, error) {
	for {
		v, err := c.primaryView(ctx, version)
		if err != nil {
			return view{}, err
		}
		c.mu.Lock()
		prepared := !c.introducing && c.activation == v.activation
		if c.introducing {
			c.breakLocked(nil)
		}
		c.mu.Unlock()
		if prepared {
			return v, nil
		}
	}
}

// CopyReplica starts copying a replica to this server, and later reports the outcome to the master
// with ReplicaCopied. ErrBusy: too many copies are running. ErrExist: this server is already in the
// configuration.
func (h *handlers) CopyReplica(_ context.Context, req *dfsv1.CopyReplicaRequest) (*dfsv1.CopyReplicaReply, error) {
	s := h.srv
	cfg, err := parseConfig(req.GetConfig())
	if err != nil {
		return nil, err
	}
	source := dfs.ServerID(req.GetSource())
	pull := pullRequest{source: source, version: cfg.version, whole: true, permit: req.GetPermit(), salvage: req.GetSalvage(), share: dfs.Share(req.GetShare())}
	if cfg.has(s.ID()) {
		return nil, dfserr.Errorf(dfserr.ErrExist, "copy chunk %s version %d: this server already has a replica", cfg.chunk, cfg.version)
	}
	if !cfg.has(source) {
		return nil, dfserr.Errorf(dfserr.ErrInvalid, "copy chunk %s version %d from server %s, which has no replica", cfg.chunk, cfg.version, source)
	}
	c, err := s.chunks.acquire(cfg.chunk)
	if err != nil {
		return nil, err
	}
	if !s.copies.begin(cfg.chunk) {
		s.chunks.release(c)
		return nil, dfserr.Errorf(dfserr.ErrBusy, "copy chunk %s: too many copies are in progress", cfg.chunk)
	}
	s.members.learn(cfg.wire.GetReplicas())
	s.start(func() {
		defer s.copies.end(cfg.chunk)
		seq, err := unlessStuck(s.ctx, s, s.store().Hung, func(ctx context.Context) (dfs.Seq, error) {
			defer s.chunks.release(c)
			return c.copyFrom(ctx, cfg, pull)
		}, cfg.chunk)
		if err != nil {
			s.log.Warn("cannot copy replica", "chunk", cfg.chunk, "version", cfg.version, "source", source, "error", err)
		}
		if err := s.replicaCopied(s.ctx, cfg, seq, err); err != nil {
			s.log.Warn("cannot report copied replica to the master", "chunk", cfg.chunk, "version", cfg.version, "error", err)
		}
	})
	return &dfsv1.CopyReplicaReply{}, nil
}

// copyFrom durably replaces any local replica with a copy of the source's. The copy serves no
// requests until a primary prepares it.
func (c *chunk) copyFrom(ctx context.Context, cfg *chunkConfig, pull pullRequest) (dfs.Seq, error) {
	if c.srv.store().Hung(c.id) { // each attempt would hold a slot and a thread
		return 0, c.srv.errHung(c.id)
	}
	// Each pinned state can make the replica larger by a chunk. The source reports the real size.
	ctx, cancel := context.WithTimeout(ctx, c.srv.copyTimeout(cfg.chunkSize)*time.Duration(1+len(cfg.pins)))
	defer cancel()
	if len(cfg.pins) > 0 {
		expiry := time.AfterFunc(c.srv.copyTimeout(cfg.chunkSize), cancel)
		defer expiry.Stop()
		pull.sized = func(bytes int64) { expiry.Reset(c.srv.copyTimeout(bytes)) }
	}
	if err := c.lock(ctx); err != nil {
		return 0, err
	}
	defer c.unlock()
	c.setCopying(cfg.version)
	defer c.setCopying(0)
	ctx, done := c.interruptible(ctx)
	defer done()
	c.mu.Lock()
	// A fence on this version does not matter, because the copy joins only later versions.
	if c.promised > cfg.version || (c.promised == cfg.version && c.role > roleReader) {
		promised := c.promised
		c.mu.Unlock()
		return 0, dfserr.Errorf(dfserr.ErrStaleVersion, "copy chunk %s version %d: version %d was prepared here", c.id, cfg.version, promised)
	}
	c.retireLocked(dfserr.Errorf(dfserr.ErrNotPrimary, "chunk %s", c.id))
	c.mu.Unlock()
	if rep, err := c.open(); err == nil {
		if state, err := rep.State(); err == nil && state.Version > cfg.version {
			return 0, dfserr.Errorf(dfserr.ErrStaleVersion, "copy chunk %s version %d: the replica here has version %d", c.id, cfg.version, state.Version)
		}
	}
	rep, err := c.fetch(ctx, pull)
	if err != nil {
		return 0, err
	}
	c.setReplica(rep)
	state, err := rep.State()
	return state.LastSeq, err
}

// copyFactor is the timeout of a background copy, as a multiple of CopyTimeout, for each
// dfs.DefaultChunkSize of its size.
const copyFactor = 10

// copyTimeout returns how long a background copy of the given size may take.
func (s *Server) copyTimeout(bytes int64) time.Duration {
	return copyFactor * s.cfg.CopyTimeout * time.Duration(max(1, bytes/dfs.DefaultChunkSize))
}

// DeleteReplicas removes replicas that the master no longer needs. With fence_only it only fences
// them, and with keep_ms it marks them as garbage. It keeps a replica whose version is higher than
// the requested one, because that may be the only trace of state that the master has lost.
func (h *handlers) DeleteReplicas(ctx context.Context, req *dfsv1.DeleteReplicasRequest) (*dfsv1.DeleteReplicasReply, error) {
	s := h.srv
	if len(req.GetItems()) > maxDeletes {
		return nil, dfserr.Errorf(dfserr.ErrTooBig, "delete %d replicas, at most %d", len(req.GetItems()), maxDeletes)
	}
	keep := time.Duration(min(req.GetKeepMs(), maxKeep.Milliseconds())) * time.Millisecond
	reply := &dfsv1.DeleteReplicasReply{}
	for _, item := range req.GetItems() {
		id, needsDisk := dfs.ChunkID(item.GetChunk()), !req.GetFenceOnly() || req.GetReleasePins()
		if needsDisk && s.store().Hung(id) && s.store().Has(id) { // it would hold up the other disks' items
			continue
		}
		remove := s.deleteReplica
		switch {
		case req.GetFenceOnly() && req.GetReleasePins():
			remove = func(ctx context.Context, id dfs.ChunkID, version dfs.Version) error {
				return s.releasePins(ctx, id, version, dfs.Recast[dfs.Index](item.GetPins()))
			}
		case req.GetFenceOnly():
			remove = s.fenceReplica
		case keep > 0:
			remove = func(ctx context.Context, id dfs.ChunkID, version dfs.Version) error {
				return s.discardReplica(ctx, id, version, keep)
			}
		}
		err := remove(ctx, id, dfs.Version(item.GetVersion()))
		switch {
		case err == nil:
			reply.Deleted = append(reply.Deleted, item.GetChunk())
		case ctx.Err() != nil:
			return reply, nil
		default:
			s.log.Warn("cannot delete replica", "chunk", id, "max_version", item.GetVersion(), "error", err)
		}
	}
	if !req.GetFenceOnly() && len(reply.GetDeleted()) > 0 {
		s.beatNow() // a writer may be waiting for free space
		if keep > 0 {
			s.retireLater(req.GetItems())
		}
	}
	return reply, nil
}

const (
	// maxKeep bounds the keep_ms that a master may request.
	maxKeep = 10 * 365 * 24 * time.Hour
	// readableFor is how long a deleted chunk remains usable. A client may still be reading the
	// file, which it could open without notifying the master.
	readableFor = time.Minute
)

// discardReplica marks a replica of at most the given version as garbage, which the store removes
// when it needs the space. A missing replica is not an error.
func (s *Server) discardReplica(ctx context.Context, id dfs.ChunkID, version dfs.Version, keep time.Duration) error {
	if c := s.chunks.find(id); c != nil {
		if err := c.endConversion(ctx, version); err != nil { // its caller has a reference to c
			return err
		}
		c.mu.Lock()
		promised := c.promised
		c.mu.Unlock()
		if promised > version {
			return dfserr.Errorf(dfserr.ErrStaleVersion, "discard chunk %s up to version %d: version %d was prepared here", id, version, promised)
		}
	}
	if err := s.store().Discard(id, version, keep); err != nil && !errors.Is(err, dfserr.ErrNotExist) {
		return err
	}
	s.beats.forgetCorrupt(id)
	return nil
}

// retireLater fences discarded replicas after readableFor, so that they accept no writes while they
// remain on disk. Replicas without in-memory state need no fence, because a request for one makes
// this server ask the master first.
func (s *Server) retireLater(items []*dfsv1.DeleteReplicasRequest_Item) {
	var used []*dfsv1.DeleteReplicasRequest_Item
	for _, item := range items {
		if s.chunks.find(dfs.ChunkID(item.GetChunk())) != nil {
			used = append(used, item)
		}
	}
	if len(used) > 0 {
		s.start(func() { s.retire(used) })
	}
}

func (s *Server) retire(items []*dfsv1.DeleteReplicasRequest_Item) {
	wait := time.NewTimer(readableFor)
	defer wait.Stop()
	select {
	case <-wait.C:
	case <-s.ctx.Done():
		return
	}
	for _, item := range items {
		c := s.chunks.find(dfs.ChunkID(item.GetChunk()))
		if c == nil {
			continue
		}
		c.mu.Lock()
		if version := dfs.Version(item.GetVersion()); c.promised <= version {
			c.fenced = max(c.fenced, version)
			c.retireLocked(dfserr.Errorf(dfserr.ErrNotExist, "chunk %s", c.id))
		}
		c.mu.Unlock()
	}
}

// fenceReplica revokes the role of a replica of at most the given version. The replica then serves
// no reads until it has asked the master again, and acknowledges nothing until it is prepared
// again. A fragment server must likewise ask again before it answers for the chunk.
func (s *Server) fenceReplica(_ context.Context, id dfs.ChunkID, version dfs.Version) error {
	c, err := s.chunks.acquire(id)
	if err != nil {
		return err
	}
	defer s.chunks.release(c)
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.dropCodedLocked(); c.promised > version {
		return dfserr.Errorf(dfserr.ErrStaleVersion, "fence chunk %s up to version %d: version %d was prepared here", id, version, c.promised)
	}
	c.fenced = max(c.fenced, version)
	c.retireLocked(dfserr.Errorf(dfserr.ErrNotPrimary, "chunk %s", id))
	return nil
}

// releasePins fences a replica that is not in the chunk's configuration of the given version, and
// frees what it keeps for other pins than those of that configuration. A replica that is missing
// or can never be compacted is not an error.
func (s *Server) releasePins(ctx context.Context, id dfs.ChunkID, version dfs.Version, pins []dfs.Index) error {
	if err := cmp.Or(ctx.Err(), s.fenceReplica(ctx, id, version)); err != nil {
		return err
	}
	rep, err := s.store().Replica(id)
	if err == nil {
		err = rep.Release(version, pins)
	}
	if errors.Is(err, dfserr.ErrNotExist) || errors.Is(err, dfserr.ErrCorrupt) || errors.Is(err, dfserr.ErrDiskFailed) {
		return nil
	}
	return err
}

// deleteReplica removes a replica of at most the given version. A missing replica is not an error.
func (s *Server) deleteReplica(ctx context.Context, id dfs.ChunkID, version dfs.Version) error {
	c, err := s.chunks.acquire(id)
	if err != nil {
		return err
	}
	defer s.chunks.release(c)
	if err := c.endConversion(ctx, version); err != nil {
		return err
	}
	if err := c.lock(ctx); err != nil {
		return err
	}
	defer c.unlock()
	c.mu.Lock()
	if c.promised > version {
		promised := c.promised
		c.mu.Unlock()
		return dfserr.Errorf(dfserr.ErrStaleVersion, "delete chunk %s up to version %d: version %d was prepared here", id, version, promised)
	}
	c.retireLocked(dfserr.Errorf(dfserr.ErrNotExist, "chunk %s", id))
	c.rep = nil
	c.repGen++
	c.mu.Unlock()
	if err := s.store().Delete(id, version); err != nil && !errors.Is(err, dfserr.ErrNotExist) {
		return err
	}
	s.beats.forgetCorrupt(id)
	return nil
}
