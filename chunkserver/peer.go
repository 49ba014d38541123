package chunkserver

import (
	"context"
	"errors"

	"dfs/chunkserver/store"
	"dfs/internal/dfs"
	"dfs/internal/dfserr"
	dfsv1 "dfs/proto/dfs/v1"
)

// configFor parses a configuration from a peer or the master, and checks that it is authentic and
// includes this server.
func (s *Server) configFor(ctx context.Context, w *dfsv1.ChunkConfig) (*chunkConfig, error) {
	cfg, err := parseConfig(w)
	if err != nil {
		return nil, err
	}
	if !cfg.has(s.ID()) {
		return nil, dfserr.Errorf(dfserr.ErrInvalid, "configuration of chunk %s version %d has no replica on server %s", cfg.chunk, cfg.version, s.ID())
	}
	return cfg, s.verifySeal(ctx, cfg)
}

// Prepare binds this replica to one activation of a primary, and returns where its log ends. From
// then on the replica refuses lower versions and other activations.
func (h *handlers) Prepare(ctx context.Context, req *dfsv1.PrepareRequest) (*dfsv1.PrepareReply, error) {
	s := h.srv
	cfg, err := s.configFor(ctx, req.GetConfig())
	if err == nil {
		err = checkFromPrimary(ctx, cfg)
	}
	if err != nil {
		return nil, err
	}
	if dfs.ServerID(req.GetPrimary()) != cfg.primary() || cfg.primary() == s.ID() || req.GetActivation() == 0 {
		return nil, dfserr.Errorf(dfserr.ErrInvalid, "prepare chunk %s version %d by server %x", cfg.chunk, cfg.version, req.GetPrimary())
	}
	c, err := s.chunks.acquire(cfg.chunk)
	if err != nil {
		return nil, err
	}
	defer s.chunks.release(c)
	if err := c.preempt(cfg.version); err != nil {
		return nil, err
	}
	if !s.members.knows(cfg.replicas) {
		// A server has just joined, and the master's reply includes its address. Without the
		// address the chain would break here and need a new activation.
		if _, err := s.lookupConfig(ctx, cfg.chunk); err != nil {
			s.log.Debug("cannot look up the addresses of a configuration", "chunk", cfg.chunk, "error", err)
		}
	}
	if err := c.lockFor(ctx, cfg.version); err != nil {
		return nil, err
	}
	defer c.unlock()
	reply, err := c.prepare(cfg, req)
	if reply.GetReady() && req.GetLastSeq() == 0 { // the log stays empty: see alignSelf
		err = c.replica().Sync()
	}
	return reply, err
}

// preempt refuses a stale version, and interrupts a long wait on behalf of an older configuration.
func (c *chunk) preempt(v dfs.Version) error {
	c.mu.Lock()
	defer c.mu.Unlock()
	if err := c.checkVersionLocked(v); err != nil {
		return err
	}
	if c.promised < v && c.interrupt != nil {
		c.interrupt()
	}
	return nil
}

// checkVersionLocked returns ErrStaleVersion if version v is superseded or fenced.
func (c *chunk) checkVersionLocked(v dfs.Version) error {
	switch {
	case c.promised > v:
		return dfserr.Errorf(dfserr.ErrStaleVersion, "chunk %s version %d: version %d was prepared here", c.id, v, c.promised)
	case c.fenced >= v:
		return dfserr.Errorf(dfserr.ErrStaleVersion, "chunk %s version %d: the master has excluded this replica from version %d",
			c.id, v, c.fenced)
	}
	return c.checkCopyLocked(v)
}

// prepare implements Prepare. The caller holds the token.
func (c *chunk) prepare(cfg *chunkConfig, req *dfsv1.PrepareRequest) (*dfsv1.PrepareReply, error) {
	if err := c.preempt(cfg.version); err != nil {
		return nil, err
	}
	if err := c.avoidHungDisk(); err != nil {
		return nil, err
	}
	reply := &dfsv1.PrepareReply{}
	rep, state, err := c.inspect(cfg.version)
	switch {
	case errors.Is(err, dfserr.ErrNotExist):
		new := cfg.initialLog()
		if cfg.born || !req.GetSettled() || req.GetLastSeq() != uint64(new.last) || req.GetLastVersion() != uint64(new.lastVersion()) {
			break // the primary will order a whole copy
		}
		if _, state, err = c.create(cfg); err != nil {
			return nil, err
		}
		reply.Ready = true
	case err != nil:
		return nil, err
	default:
		if err := rep.SetVersion(cfg.version, cfg.pins...); err != nil {
			return nil, err
		}
		end := endOf(state)
		reply.Exists, reply.Version, reply.LastSeq, reply.BaseSeq = true, uint64(state.Version), uint64(end.last), uint64(end.base)
		for _, e := range end.epochs {
			reply.Epochs = append(reply.Epochs, &dfsv1.Epoch{Version: uint64(e.version), FirstSeq: uint64(e.first)})
		}
		// A torn log asks for CatchUp even if it lacks nothing, because that clears its mark.
		reply.Ready = !rep.Torn() && req.GetSettled() && req.GetLastSeq() == uint64(end.last) && req.GetLastVersion() == uint64(end.lastVersion())
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	if err := c.checkVersionLocked(cfg.version); err != nil { // the master may have fenced this replica; fencing takes no token
		return nil, err
	}
	c.becomeSecondaryLocked(cfg, req.GetActivation())
	if reply.Ready {
		c.markCaughtUpLocked(state)
	}
	return reply, nil
}

// markCaughtUpLocked makes a secondary whose log equals the primary's ready for new mutations.
func (c *chunk) markCaughtUpLocked(state store.State) {
	c.compared = true
	c.run = run{ready: true, localSeq: state.LastSeq, sentSeq: state.LastSeq, committed: min(state.Committed, state.LastSeq)}
}

// becomeSecondaryLocked binds the replica to an activation. Its log has not caught up yet.
func (c *chunk) becomeSecondaryLocked(cfg *chunkConfig, activation uint64) {
	c.stopLocked()
	c.dropWaitersLocked(0, dfserr.Errorf(dfserr.ErrNotPrimary, "chunk %s", c.id))
	if c.promised != cfg.version {
		c.reader.currentIn = 0
	}
	c.role, c.promised, c.activation, c.cfg, c.primary.fault, c.secondary.upstream = roleSecondary, cfg.version, activation, cfg, nil, nil
}

// CatchUp makes the local log equal to the primary's.
func (h *handlers) CatchUp(ctx context.Context, req *dfsv1.CatchUpRequest) (*dfsv1.CatchUpReply, error) {
	s := h.srv
	cfg, err := s.configFor(ctx, req.GetConfig())
	if err == nil {
		err = checkFromPrimary(ctx, cfg)
	}
	if err != nil {
		return nil, err
	}
	c, err := s.chunks.acquire(cfg.chunk)
	if err != nil {
		return nil, err
	}
	defer s.chunks.release(c)
	if err := c.lockFor(ctx, cfg.version); err != nil {
		return nil, err
	}
	defer c.unlock()
	c.mu.Lock()
	bound := c.role == roleSecondary && c.promised == cfg.version && c.activation == req.GetActivation()
	missing := c.rep == nil
	if bound {
		c.stopLocked()
	}
	c.mu.Unlock()
	if !bound {
		return nil, dfserr.Errorf(dfserr.ErrLeaseExpired, "synchronize chunk %s version %d: the replica is not prepared", c.id, cfg.version)
	}
	if missing && !req.GetWhole() {
		return nil, dfserr.Errorf(dfserr.ErrNoReplica, "synchronize chunk %s version %d", c.id, cfg.version)
	}
	ctx, done := c.interruptible(ctx)
	defer done()
	p := pullRequest{
		source: dfs.ServerID(req.GetSource()), version: cfg.version, keep: dfs.Seq(req.GetKeepSeq()), whole: req.GetWhole(), last: dfs.Seq(req.GetLastSeq()),
	}
	if err := c.pull(ctx, p); err != nil {
		return nil, err
	}
	rep := c.replica()
	if err := rep.SetVersion(cfg.version, cfg.pins...); err != nil { // a whole copy may carry a lower version
		return nil, err
	}
	state, err := rep.State()
	if err != nil {
		return nil, err
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.activation != req.GetActivation() { // the master has fenced this replica; fencing takes no token
		return nil, dfserr.Errorf(dfserr.ErrStaleVersion, "synchronize chunk %s version %d: this server lost its role in the meantime",
			c.id, cfg.version)
	}
	c.markCaughtUpLocked(state)
	c.completeLocked() // no replica has a longer log than the source
	return &dfsv1.CatchUpReply{LastSeq: uint64(state.LastSeq)}, nil
}

// Committed waits until all mutations up to a seq are committed. Only the active primary answers,
// unless the request has as_of.
func (h *handlers) Committed(ctx context.Context, req *dfsv1.CommittedRequest) (*dfsv1.CommittedReply, error) {
	s := h.srv
	c, err := s.chunks.acquire(dfs.ChunkID(req.GetChunk()))
	if err != nil {
		return nil, err
	}
	defer s.chunks.release(c)
	if asOf := dfs.Index(req.GetAsOf()); asOf != 0 {
		if err := c.answerFinal(ctx, readState{dfs.Version(req.GetVersion()), asOf}); err != nil {
			return nil, err
		}
		return &dfsv1.CommittedReply{}, nil
	}
	look := c.primaryView
	from, unprepared := callingServer(ctx), dfs.ServerID(req.GetUnprepared())
	if unprepared != 0 && (from == 0 || from == unprepared) {
		c.prepareAgain(dfs.Version(req.GetVersion()), unprepared)
		look = c.fullyPreparedView
	}
	v, err := look(ctx, dfs.Version(req.GetVersion()))
	if err != nil {
		return nil, err
	}
	if v.version != dfs.Version(req.GetVersion()) {
		return nil, dfserr.Errorf(dfserr.ErrStaleVersion, "chunk %s version %d, which has version %d", c.id, req.GetVersion(), v.version)
	}
	if err := c.awaitCommit(ctx, v, dfs.Seq(req.GetSeq())); err != nil {
		return nil, err
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.cfg == nil { // the role was revoked meanwhile
		return nil, dfserr.Errorf(dfserr.ErrStaleVersion, "chunk %s version %d", c.id, v.version)
	}
	if err := checkFromMember(ctx, c.cfg); err != nil {
		return nil, err
	}
	return &dfsv1.CommittedReply{CommittedSeq: uint64(c.committed), Activation: v.activation}, nil
}

// prepareAgain makes an active primary prepare its replicas again, because the given server has
// lost its prepared state.
func (c *chunk) prepareAgain(version dfs.Version, server dfs.ServerID) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.role == rolePrimary && c.ready && c.promised == version && c.cfg.has(server) && server != c.srv.ID() {
		c.breakLocked(nil)
	}
}
