package replicatest

import (
	"context"

	"google.golang.org/protobuf/proto"

	"dfs/internal/dfs"
	"dfs/internal/dfserr"
	dfsv1 "dfs/proto/dfs/v1"
)

// handlers answers the leader's calls to a server. They never call the leader, so a test that needs
// AcquireLease, ReportFailure or ReplicaCopied calls those itself, usually from a hook.
type handlers struct {
	dfsv1.UnimplementedChunkServer
	s *Server
}

// serve dispatches an RPC whose effect is run.
func serve[Reply proto.Message](ctx context.Context, s *Server, method string, req proto.Message, run func() (Reply, error)) (Reply, error) {
	call := &Call{Method: method, Server: s.ID, Request: req, run: func() (proto.Message, error) { return run() }}
	err := s.c.dispatch(ctx, call)
	reply, _ := call.Reply.(Reply)
	return reply, err
}

// find returns the state of a replica, or an error that wraps missing.
func (s *Server) find(id uint64, missing error) (*dfsv1.ReplicaState, error) {
	if r := s.Replica(dfs.ChunkID(id)); r != nil {
		return r, nil
	}
	return nil, dfserr.Errorf(missing, "chunk %s on server %s", dfs.ChunkID(id), s.ID)
}

func (s *Server) running() bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.rpc != nil
}

func (h handlers) Stat(ctx context.Context, req *dfsv1.ChunkStatRequest) (*dfsv1.ChunkStatReply, error) {
	method := "Stat"
	if req.GetChunk() == 0 {
		method = "Ping"
	} else if req.GetVerify() {
		method = "Verify"
	}
	return serve(ctx, h.s, method, req, func() (*dfsv1.ChunkStatReply, error) {
		r, err := h.s.find(req.GetChunk(), dfserr.ErrNotExist)
		return &dfsv1.ChunkStatReply{Replica: r}, err
	})
}

func (h handlers) Sync(ctx context.Context, req *dfsv1.SyncRequest) (*dfsv1.SyncReply, error) {
	return serve(ctx, h.s, "Sync", req, func() (*dfsv1.SyncReply, error) {
		r, err := h.s.find(req.GetChunk(), dfserr.ErrNoReplica)
		return &dfsv1.SyncReply{ChunkLength: r.GetLength()}, err
	})
}

func (h handlers) Probe(ctx context.Context, req *dfsv1.ProbeRequest) (*dfsv1.ProbeReply, error) {
	return serve(ctx, h.s, "Probe", req, func() (*dfsv1.ProbeReply, error) {
		return &dfsv1.ProbeReply{Reached: h.s.c.Server(dfs.ServerID(req.GetServer())).running()}, nil
	})
}

// Activate gives the primary's mutations to the members that are running. Corruption and failed
// disks stay as they are.
func (h handlers) Activate(ctx context.Context, req *dfsv1.ActivateRequest) (*dfsv1.ActivateReply, error) {
	return serve(ctx, h.s, "Activate", req, func() (*dfsv1.ActivateReply, error) {
		config := req.GetConfig()
		id := dfs.ChunkID(config.GetChunk())
		r, err := h.s.find(config.GetChunk(), dfserr.ErrNoReplica)
		switch {
		case err != nil && config.GetBorn():
			return nil, err
		case err != nil:
			r = Valid(dfs.Version(config.GetVersion()), int64(len(config.GetSeed())))
		case r.GetVersion() > config.GetVersion():
			return nil, dfserr.Errorf(dfserr.ErrStaleVersion, "activate chunk %s", id)
		}
		if config.GetCutVersion() > r.GetCutVersion() {
			r.Length, r.CutVersion = min(r.GetLength(), config.GetCutLength()), config.GetCutVersion()
		}
		r.Version, r.Pins, r.Old = config.GetVersion(), config.GetPins(), false
		for _, addr := range config.GetReplicas() {
			if member := h.s.c.Server(dfs.ServerID(addr.GetServer())); member.running() {
				own := member.Replica(id)
				if r.State, r.DiskFailed = "valid", own.GetDiskFailed(); own.GetState() == "corrupt" {
					r.State = "corrupt"
				}
				member.Put(id, r)
			}
		}
		return &dfsv1.ActivateReply{Replica: h.s.Replica(id)}, nil
	})
}

// CopyReplica completes the copy at once. The leader finds that out when it polls the target.
func (h handlers) CopyReplica(ctx context.Context, req *dfsv1.CopyReplicaRequest) (*dfsv1.CopyReplicaReply, error) {
	return serve(ctx, h.s, "CopyReplica", req, func() (*dfsv1.CopyReplicaReply, error) {
		r, err := h.s.c.Server(dfs.ServerID(req.GetSource())).find(req.GetConfig().GetChunk(), dfserr.ErrNoReplica)
		if err == nil {
			r.Version, r.DiskFailed = req.GetConfig().GetVersion(), false
			h.s.Put(dfs.ChunkID(r.GetChunk()), r)
		}
		return &dfsv1.CopyReplicaReply{}, err
	})
}

// DeleteReplicas confirms each item, unless the replica is newer.
func (h handlers) DeleteReplicas(ctx context.Context, req *dfsv1.DeleteReplicasRequest) (*dfsv1.DeleteReplicasReply, error) {
	s, method := h.s, "Delete"
	switch {
	case req.GetReleasePins():
		method = "ReleasePins"
	case req.GetFenceOnly():
		method = "Fence"
	case req.GetKeepMs() > 0:
		method = "Discard"
	}
	return serve(ctx, s, method, req, func() (*dfsv1.DeleteReplicasReply, error) {
		s.mu.Lock()
		defer s.mu.Unlock()
		reply := &dfsv1.DeleteReplicasReply{}
		for _, item := range req.GetItems() {
			id := dfs.ChunkID(item.GetChunk())
			switch r := s.replicas[id]; {
			case r.GetVersion() > item.GetVersion():
				continue
			case req.GetFenceOnly():
				s.fenced[id] = max(s.fenced[id], dfs.Version(item.GetVersion()))
			case method == "Discard" && r != nil:
				r.Discarded = true
			default:
				delete(s.replicas, id)
			}
			reply.Deleted = append(reply.Deleted, item.GetChunk())
		}
		return reply, nil
	})
}

func (h handlers) DescribeStripe(ctx context.Context, req *dfsv1.DescribeStripeRequest) (*dfsv1.Stripe, error) {
	return serve(ctx, h.s, "DescribeStripe", req, func() (*dfsv1.Stripe, error) {
		r, err := h.s.find(req.GetChunk(), dfserr.ErrNoReplica)
		if err == nil && r.GetVersion() != req.GetVersion() {
			err = dfserr.Errorf(dfserr.ErrStaleVersion, "the replica has version %d, not %d", r.GetVersion(), req.GetVersion())
		}
		return stripeOf(r, req), err
	})
}

// BuildFragment stores the fragment without reading its sources.
func (h handlers) BuildFragment(ctx context.Context, req *dfsv1.BuildFragmentRequest) (*dfsv1.BuildFragmentReply, error) {
	return serve(ctx, h.s, "BuildFragment", req, func() (*dfsv1.BuildFragmentReply, error) {
		h.s.putFragment(req.GetStripe(), req.GetIndex(), dfs.Version(req.GetVersion()))
		return &dfsv1.BuildFragmentReply{}, nil
	})
}

// DecodeChunk stores the replica without reading the fragments.
func (h handlers) DecodeChunk(ctx context.Context, req *dfsv1.DecodeChunkRequest) (*dfsv1.DecodeChunkReply, error) {
	return serve(ctx, h.s, "DecodeChunk", req, func() (*dfsv1.DecodeChunkReply, error) {
		config, stripe := req.GetConfig(), req.GetConfig().GetStripe()
		r := Valid(dfs.Version(config.GetVersion()), stripe.GetLength())
		r.LastVersion, r.Seq, r.Pins = stripe.GetLastVersion(), stripe.GetLastSeq(), config.GetPins()
		h.s.Put(dfs.ChunkID(config.GetChunk()), r)
		return &dfsv1.DecodeChunkReply{}, nil
	})
}

func (h handlers) RenewReplica(ctx context.Context, req *dfsv1.RenewReplicaRequest) (*dfsv1.RenewReplicaReply, error) {
	return serve(ctx, h.s, "RenewReplica", req, func() (*dfsv1.RenewReplicaReply, error) {
		r, err := h.s.find(req.GetChunk(), dfserr.ErrNotExist)
		if err == nil {
			r.Version = max(r.GetVersion(), req.GetVersion())
			h.s.Put(dfs.ChunkID(req.GetChunk()), r)
		}
		return &dfsv1.RenewReplicaReply{}, err
	})
}
