package chunkserver

import (
	"context"
	"os"

	"dfs/chunkserver/store"
	"dfs/internal/dfs"
	"dfs/internal/dfserr"
	"dfs/internal/fdpass"
	dfsv1 "dfs/proto/dfs/v1"
)

// This file implements local reads: a client on the same host gets a read plan instead of the
// bytes, and reads the log itself (docs/design/read-path.md).

// passLogs starts passing log descriptors to local clients, if Config.LocalSocket is set.
func (s *Server) passLogs() {
	if s.cfg.LocalSocket == "" || s.liesAside(s.cfg.LocalSocket) {
		return
	}
	p, err := fdpass.Listen(s.cfg.LocalSocket, s.openLog)
	if err != nil {
		s.log.Warn("local reads are unavailable; clients on this host will read over the network", "error", err)
		return
	}
	s.fdServer.Store(p)
}

// openLog opens the log of a replica for a client.
func (s *Server) openLog(id dfs.ChunkID, log uint64) (*os.File, error) {
	rep, err := s.store().Replica(id)
	if err != nil {
		return nil, err
	}
	f, err := rep.OpenDirect(log)
	if err != nil {
		s.log.Debug("cannot pass replica log to local reader", "chunk", id, "error", err)
		return nil, err
	}
	s.logsPassed.Add(1)
	return f, nil
}

// LocalReads returns how many read plans and log descriptors the server has given to local clients.
func (s *Server) LocalReads() (plans, logs int64) { return s.plans.Load(), s.logsPassed.Load() }

// ReadPlan returns where bytes of a chunk are in the replica's log. It makes the same consistency
// checks as Read, and the plan describes the log at that instant.
func (h *handlers) ReadPlan(ctx context.Context, req *dfsv1.ReadPlanRequest) (*dfsv1.ReadPlanReply, error) {
	s := h.srv
	if err := s.authorizeAsOf(ctx, dfs.ChunkID(req.GetChunk()), dfs.Index(req.GetAsOf()), req.GetPermit(), false); err != nil {
		return nil, err
	}
	fdServer := s.fdServer.Load()
	if req.GetWithoutLog() {
		reply, err := s.plan(ctx, req)
		if err == nil && req.GetOnlyHoles() {
			reply.Extents, reply.Crcs = joinExtents(reply.GetExtents()), nil
		}
		return reply, err
	}
	if fdServer == nil {
		return nil, dfserr.Errorf(dfserr.ErrUnsupported, "server %s does not offer local reads", s.ID())
	}
	reply, err := s.plan(ctx, req)
	if err != nil {
		return nil, err
	}
	s.plans.Add(1)
	s.countPlan(ctx, req, reply)
	if process := fdServer.Process(); process != processFrom(req.GetProcess()) {
		reply.Process, reply.Socket = process[:], fdServer.Path()
	}
	return reply, nil
}

// joinExtents returns the ranges that extents cover, without their places in the log.
func joinExtents(extents []*dfsv1.PlannedExtent) (joined []*dfsv1.PlannedExtent) {
	var last *dfsv1.PlannedExtent
	for _, e := range extents {
		if last == nil || last.GetOffset()+last.GetLength() != e.GetOffset() {
			last = &dfsv1.PlannedExtent{Offset: e.GetOffset()}
			joined = append(joined, last)
		}
		last.Length += e.GetLength()
	}
	return joined
}

// plan builds the read plan for a request.
//
// A coded chunk has no log to pass. Its error must not be ErrUnsupported, which would stop the
// client's local reads of all chunks on this server.
func (s *Server) plan(ctx context.Context, req *dfsv1.ReadPlanRequest) (reply *dfsv1.ReadPlanReply, err error) {
	off, n := req.GetOffset(), req.GetLength()
	if !dfs.CheckRange(off, n, dfs.MaxChunkSize) {
		return nil, dfserr.Errorf(dfserr.ErrInvalid, "read of %d bytes at %d of chunk %016x", n, off, req.GetChunk())
	}
	n = min(n, dfs.MaxPlan)
	c, err := s.chunks.acquire(dfs.ChunkID(req.GetChunk()))
	if err != nil {
		return nil, err
	}
	defer s.chunks.release(c)
	want := readState{dfs.Version(req.GetVersion()), dfs.Index(req.GetAsOf())}
	err = c.readEither(ctx, want, func() (err error) {
		reply, err = c.planReplica(ctx, want, dfs.Range{Off: off, Len: n}, req)
		return err
	}, func(v *codedView) (err error) {
		if !req.GetWithoutLog() {
			return errCoded
		}
		reply, err = v.plan(ctx, off, n)
		return err
	})
	if err == nil {
		reply.PowerFailedAt = s.powerFailedAt.Load()
	}
	return reply, err
}

// planReplica builds the read plan for a range of the replica.
func (c *chunk) planReplica(ctx context.Context, want readState, r dfs.Range, req *dfsv1.ReadPlanRequest) (*dfsv1.ReadPlanReply, error) {
	var plan *store.Plan
	off, n, withLog := r.Off, r.Len, !req.GetWithoutLog()
	length, err := c.readCommitted(ctx, want, off, n, func(rep *store.Replica) (seen store.Seen, err error) {
		if withLog && !rep.CanOpenDirect() {
			return seen, dfserr.Errorf(dfserr.ErrUnsupported, "chunk %s: its disk does not support local reads", c.id)
		}
		if plan, err = rep.PlanAsOf(want.asOf, off, n); err != nil {
			return seen, err
		}
		if withLog {
			plan.NoteClient()
		}
		if withLog && req.GetReadAhead() {
			rep.WillRead(want.asOf, off, plan.Len)
		}
		return plan.Seen, nil
	})
	if err != nil {
		return nil, err
	}
	plan.Trim(off, max(0, length-off))
	reply := planToWire(plan)
	reply.ChunkLength = length
	return reply, nil
}

// processFrom decodes a process identifier. It returns the zero value if b has the wrong length.
func processFrom(b []byte) (p fdpass.Process) {
	if len(b) == len(p) {
		copy(p[:], b)
	}
	return p
}

func planToWire(p *store.Plan) *dfsv1.ReadPlanReply {
	reply := &dfsv1.ReadPlanReply{Length: p.Len, Version: uint64(p.Version), Log: p.Log}
	pieces := 0
	for i := range p.Extents {
		pieces += len(p.Extents[i].CRCs)
	}
	reply.Crcs = make([]uint32, 0, pieces)
	extents := make([]dfsv1.PlannedExtent, len(p.Extents))
	reply.Extents = make([]*dfsv1.PlannedExtent, len(p.Extents))
	for i := range p.Extents {
		e, w := &p.Extents[i], &extents[i]
		w.Offset, w.Length, w.LogOffset = e.Off, e.End-e.Off, e.LogOff
		w.Before, w.After = uint32(e.Off-e.Start), uint32(e.Stop-e.End)
		reply.Extents[i] = w
		reply.Crcs = append(reply.Crcs, e.CRCs...)
	}
	return reply
}
