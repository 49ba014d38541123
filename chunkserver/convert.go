package chunkserver

import (
	"context"
	"errors"
	"slices"
	"time"

	"dfs/chunkserver/internal/fragments"
	"dfs/chunkserver/store"
	"dfs/internal/dfs"
	"dfs/internal/dfserr"
	dfsv1 "dfs/proto/dfs/v1"
)

// This file has the calls with which the master encodes and decodes chunks and rebuilds fragments.

// DescribeStripe computes a stripe from the replica. Only the active primary answers.
func (h *handlers) DescribeStripe(ctx context.Context, req *dfsv1.DescribeStripeRequest) (*dfsv1.Stripe, error) {
	s := h.srv
	c, err := s.chunks.acquire(dfs.ChunkID(req.GetChunk()))
	if err != nil {
		return nil, err
	}
	defer s.chunks.release(c)
	v, err := c.primaryView(ctx, dfs.Version(req.GetVersion()))
	if err != nil {
		return nil, err
	}
	c.mu.Lock()
	last := c.localSeq
	c.mu.Unlock()
	if err := c.awaitCommit(ctx, v, last); err != nil {
		return nil, err
	}
	return unlessStuck(ctx, s, s.store().Hung, func(ctx context.Context) (*dfsv1.Stripe, error) {
		if err := v.rep.SetCommitted(last); err != nil {
			return nil, err
		}
		return s.fragments.Describe(ctx, req)
	}, c.id)
}

// BuildFragment stores one fragment of a stripe.
func (h *handlers) BuildFragment(ctx context.Context, req *dfsv1.BuildFragmentRequest) (*dfsv1.BuildFragmentReply, error) {
	s := h.srv
	s.members.learn(req.GetReplicas())
	s.members.learn(req.GetFragments())
	logs := []dfs.ChunkID{dfs.ChunkID(req.GetStripe().GetId())}
	if slices.ContainsFunc(req.GetReplicas(), func(a *dfsv1.ServerAddr) bool { return dfs.ServerID(a.GetServer()) == s.ID() }) {
		logs = append(logs, dfs.ChunkID(req.GetStripe().GetChunk())) // the server is its own source
	}
	return unlessStuck(ctx, s, s.store().Hung, func(ctx context.Context) (*dfsv1.BuildFragmentReply, error) {
		err := s.replaceLog(ctx, logs[0], dfs.Version(req.GetVersion()), func(ctx context.Context) (*store.Draft, error) {
			return s.fragments.Build(ctx, req)
		})
		return &dfsv1.BuildFragmentReply{}, err
	}, logs...)
}

// DecodeChunk stores a replica of a coded chunk. It serves nothing until a primary prepares it.
func (h *handlers) DecodeChunk(ctx context.Context, req *dfsv1.DecodeChunkRequest) (*dfsv1.DecodeChunkReply, error) {
	decode := func(ctx context.Context) (*dfsv1.DecodeChunkReply, error) { return h.srv.decodeChunk(ctx, req) }
	return unlessStuck(ctx, h.srv, h.srv.store().Hung, decode, dfs.ChunkID(req.GetConfig().GetChunk()))
}

func (s *Server) decodeChunk(ctx context.Context, req *dfsv1.DecodeChunkRequest) (*dfsv1.DecodeChunkReply, error) {
	cfg := req.GetConfig()
	s.members.learn(cfg.GetReplicas())
	id := dfs.ChunkID(cfg.GetChunk())
	err := s.replaceLog(ctx, id, dfs.Version(cfg.GetVersion()), func(ctx context.Context) (*store.Draft, error) {
		return s.fragments.Decode(ctx, cfg, fragments.Loss{MaxBytes: req.GetMaxLostBytes(), GivenUp: dfs.Recast[dfs.ServerID](req.GetGivenUp())})
	})
	if err != nil {
		return nil, err
	}
	rep, err := s.store().Replica(id)
	if err == nil {
		err = rep.CheckAsOf(0)
	}
	if errors.Is(err, dfserr.ErrCorrupt) { // the master has allowed the loss
		s.reportCorrupt(id, err)
		return &dfsv1.DecodeChunkReply{LostBlocks: true}, nil
	}
	return &dfsv1.DecodeChunkReply{}, err
}

// RenewReplica durably raises the version of a stray, and keeps its pins. It also marks the
// fragments of a stripe that is being decoded.
func (h *handlers) RenewReplica(ctx context.Context, req *dfsv1.RenewReplicaRequest) (*dfsv1.RenewReplicaReply, error) {
	c, err := h.srv.chunks.acquire(dfs.ChunkID(req.GetChunk()))
	if err != nil {
		return nil, err
	}
	defer h.srv.chunks.release(c)
	if err := c.lock(ctx); err != nil {
		return nil, err
	}
	defer c.unlock()
	version := dfs.Version(req.GetVersion())
	rep, state, err := c.inspect(version)
	if req.GetFormer() { // No snapshot pins a fragment, so a pin can serve as the mark.
		state.Pins = []dfs.Index{dfs.Index(version)}
	}
	if err == nil {
		err = rep.SetVersion(version, state.Pins...)
	}
	if err != nil {
		return nil, err
	}
	return &dfsv1.RenewReplicaReply{}, rep.Sync()
}

// conversion is a call of replaceLog that holds a chunk's token.
type conversion struct {
	*flight
	version dfs.Version
	stream  context.Context // ends with the heartbeat stream under which the call began
	cancel  context.CancelFunc
}

// replaceLog commits the draft that build returns, if any, as the log of a chunk or a stripe.
//
// It gives up when the heartbeat stream ends. The next stream may be to a new leader, which learns
// of logs only from its first chunk report, and would never delete one that appears later.
func (s *Server) replaceLog(ctx context.Context, id dfs.ChunkID, version dfs.Version, build func(context.Context) (*store.Draft, error)) error {
	stream := s.beats.currentStream()
	c, err := s.chunks.acquire(id)
	if err != nil {
		return err
	}
	defer s.chunks.release(c)
	if err := c.lock(ctx); err != nil {
		return err
	}
	defer c.unlock()
	c.setCopying(version)
	defer c.setCopying(0)
	work, done := c.interruptible(ctx)
	defer done()
	work, cancel := context.WithCancel(work)
	defer cancel()
	defer context.AfterFunc(stream, cancel)()
	end, err := c.beginConversion(&conversion{newFlight(), version, stream, cancel})
	if err != nil {
		return err
	}
	defer end()

	draft, err := build(work)
	if work.Err() != nil || stream.Err() != nil {
		if draft != nil {
			draft.Abort()
		}
		return dfserr.Errorf(dfserr.ErrUnavailable,
			"store version %d of %s: the call has ended, or the log was deleted or prepared, or the chunkserver has lost its master", version, id)
	}
	if err == nil && draft != nil {
		err = c.commitDraft(draft)
	}
	if err == nil {
		s.beats.forgetCorrupt(id)
	}
	return err
}

// beginConversion records a conversion, until end is called. A fence of its version does not
// matter, because the new log joins only later ones.
func (c *chunk) beginConversion(v *conversion) (end func(), err error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.promised >= v.version {
		return nil, dfserr.Errorf(dfserr.ErrStaleVersion, "store version %d of %s: version %d was prepared here", v.version, c.id, c.promised)
	}
	c.converting = v
	return func() {
		c.mu.Lock()
		defer c.mu.Unlock()
		c.converting = nil
		close(v.done)
	}, nil
}

// commitDraft replaces the log, and ends the role of the old one. The caller holds the token.
func (c *chunk) commitDraft(draft *store.Draft) error {
	c.mu.Lock()
	if c.role != roleNone {
		c.retireLocked(errCoded)
	}
	c.mu.Unlock()
	rep, err := draft.Commit()
	c.setReplica(rep) // after an error, the next use asks the store
	return err
}

// currentConversion returns the conversion that holds the token, or nil.
func (c *chunk) currentConversion() *conversion {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.converting
}

// endConversion makes way for the deletion of a log up to a version. It interrupts a conversion of
// such a version and waits for it, and returns ErrStaleVersion if a later one is in progress.
func (c *chunk) endConversion(ctx context.Context, version dfs.Version) error {
	v := c.currentConversion()
	switch {
	case v == nil:
		return nil
	case v.version > version:
		return dfserr.Errorf(dfserr.ErrStaleVersion, "delete %s up to version %d: version %d is being stored here", c.id, version, v.version)
	}
	v.cancel()
	return v.wait(ctx)
}

// awaitAbandonedConversions waits for the conversions of earlier heartbeat streams, because one may
// be committing its log. It does not let a hung disk hold up the chunk report for long.
func (s *Server) awaitAbandonedConversions(ctx context.Context) {
	ctx, cancel := context.WithTimeout(ctx, time.Second)
	defer cancel()
	for _, c := range s.chunks.all() {
		if v := c.currentConversion(); v != nil && v.stream.Err() != nil {
			_ = v.wait(ctx) // a later report lists the log
		}
	}
}
