package chunkserver

import (
	"context"
	"time"

	"google.golang.org/grpc"

	"dfs/internal/boottime"
	"dfs/internal/dfs"
	"dfs/internal/dfserr"
	"dfs/internal/rpc"
	dfsv1 "dfs/proto/dfs/v1"
)

// grantReply is the master's answer to a request for a write lease.
type grantReply struct {
	cfg            *chunkConfig
	until          boottime.Instant // when the lease expires
	minReplicas    int
	requiredSeq    dfs.Seq        // a log that ends earlier has lost recorded writes
	requiredLength int64          // so has the log of a shorter chunk
	joining        []dfs.ServerID // the replicas that no recorded activation has included
	noAppend       bool           // the file does not end in this chunk
	appendFrom     int64          // lowest offset for an append
	first          bool           // this is the chunk's first lease, so no replica holds data
	holds          uint64         // fileEnd.holds when the request was sent
	readOnly       bool           // the primary may order no mutation
	writeHolds     uint64         // writeGate.holds when the request was sent
}

// askLeader makes one call to the leading master, and cancels it if the leader changes.
func askLeader[R any](ctx context.Context, s *Server, call func(context.Context, grpc.ClientConnInterface) (*R, error)) (*R, error) {
	addr, lead := s.currentLeader()
	conn, err := s.control.GetCalls(addr, 0)
	if err != nil {
		return nil, err
	}
	ctx, cancel := context.WithTimeout(ctx, s.cfg.MasterTimeout)
	defer cancel()
	defer context.AfterFunc(lead, cancel)()
	reply, err := call(ctx, conn)
	if err != nil && lead.Err() != nil {
		return nil, dfserr.Errorf(dfserr.ErrUnavailable, "master %s did not answer, and another master is the leader", addr)
	}
	return reply, err
}

// acquireLease asks for the write lease on a chunk, of which this server must be the primary.
func (s *Server) acquireLease(ctx context.Context, id dfs.ChunkID, forWrite bool) (grantReply, error) {
	if id.IsStripe() {
		return grantReply{}, errStripe(id)
	}
	sentAt := s.boot.Now()
	reply, err := askLeader(ctx, s, func(ctx context.Context, conn grpc.ClientConnInterface) (*dfsv1.AcquireLeaseReply, error) {
		return dfsv1.NewClusterClient(conn).AcquireLease(ctx, &dfsv1.AcquireLeaseRequest{Server: uint64(s.ID()), Chunk: uint64(id), ForWrite: forWrite})
	})
	if err != nil {
		return grantReply{}, err
	}
	return s.parseGrant(reply, sentAt)
}

// parseGrant converts the reply to a request that was sent at sentAt, from when the lease counts.
func (s *Server) parseGrant(reply *dfsv1.AcquireLeaseReply, sentAt boottime.Instant) (grantReply, error) {
	cfg, err := parseConfig(reply.GetConfig())
	if err != nil {
		return grantReply{}, err
	}
	s.members.learn(reply.GetConfig().GetReplicas())
	lease := time.Duration(reply.GetLeaseMs()) * time.Millisecond
	return grantReply{
		cfg: cfg, until: sentAt.Add(lease - lease/16), minReplicas: int(reply.GetMinReplicas()), requiredSeq: dfs.Seq(reply.GetRequiredSeq()),
		requiredLength: reply.GetRequiredLength(), joining: dfs.Recast[dfs.ServerID](reply.GetJoining()),
		noAppend: reply.GetNoAppend(), appendFrom: reply.GetAppendFrom(), first: reply.GetFirst(), readOnly: reply.GetReadOnly(),
	}, nil
}

// failure describes a failed replica, for a report to the master.
type failure struct {
	server  dfs.ServerID // the server of the failed replica; 0: only look up the configuration
	version dfs.Version  // the configuration in which it failed
	reason  string
	corrupt bool
	noSpace bool // the replica could not be created or prepared because its disk is full
}

// reportFailure reports a failed replica to the master and returns the configuration to use next.
func (s *Server) reportFailure(ctx context.Context, id dfs.ChunkID, f failure) (*chunkConfig, error) {
	reply, err := s.callReportFailure(ctx, &dfsv1.ReportFailureRequest{
		Chunk: uint64(id), Version: uint64(f.version), Server: uint64(f.server), Reason: f.reason, Corrupt: f.corrupt,
	})
	if err != nil {
		return nil, err
	}
	return s.learnConfig(reply.GetConfig())
}

// callReportFailure calls ReportFailure in this server's name.
func (s *Server) callReportFailure(ctx context.Context, req *dfsv1.ReportFailureRequest) (*dfsv1.ReportFailureReply, error) {
	if id := dfs.ChunkID(req.GetChunk()); id.IsStripe() { // the master would answer that it does not exist
		return nil, errStripe(id)
	}
	req.Reporter = uint64(s.ID())
	return askLeader(ctx, s, func(ctx context.Context, conn grpc.ClientConnInterface) (*dfsv1.ReportFailureReply, error) {
		return dfsv1.NewMasterClient(conn).ReportFailure(ctx, req)
	})
}

// learnConfig parses a configuration from the master, and records the addresses of its replicas.
func (s *Server) learnConfig(w *dfsv1.ChunkConfig) (*chunkConfig, error) {
	cfg, err := parseConfig(w)
	if err == nil {
		s.members.learn(w.GetReplicas())
	}
	return cfg, err
}

// lookupConfig asks the master for a chunk's committed configuration, by a failure report that
// names no server.
func (s *Server) lookupConfig(ctx context.Context, id dfs.ChunkID) (*chunkConfig, error) {
	return s.reportFailure(ctx, id, failure{reason: "lookup"})
}

// peer returns a client for control calls to another chunkserver. The calls fail when the failure
// detector considers that server stopped.
func (s *Server) peer(id dfs.ServerID) (dfsv1.ChunkClient, error) {
	addr, err := s.members.lookup(id)
	if err != nil {
		return nil, err
	}
	conn, err := s.control.GetCalls(addr, id)
	if err != nil {
		return nil, err
	}
	return dfsv1.NewChunkClient(s.detector.Over(conn, id)), nil
}

// peerUp is like peer, for a member of a new configuration, which may have just restarted.
func (s *Server) peerUp(ctx context.Context, id dfs.ServerID) (dfsv1.ChunkClient, error) {
	addr, err := s.members.lookup(id)
	if err != nil {
		return nil, err
	}
	conn, err := s.control.GetUp(ctx, addr, id)
	if err != nil {
		return nil, err
	}
	return dfsv1.NewChunkClient(s.detector.Over(conn, id)), nil
}

// ping checks that another chunkserver responds on the control connection.
func (s *Server) ping(ctx context.Context, id dfs.ServerID) error {
	addr, err := s.members.lookup(id)
	if err != nil {
		return err
	}
	conn, err := s.control.GetCalls(addr, id)
	if err != nil {
		return err
	}
	_, err = dfsv1.NewChunkClient(conn).Stat(ctx, &dfsv1.ChunkStatRequest{}) // names no chunk; the error shows which server answered
	return err
}

// reachable reports whether a new connection to addr succeeds and chunkserver id answers there.
func (s *Server) reachable(ctx context.Context, id dfs.ServerID, addr string) bool {
	if s.control.Probe(ctx, addr) != nil {
		return false
	}
	conn, err := s.control.GetUp(ctx, addr, id)
	if err != nil {
		return false
	}
	ctx, cancel := context.WithTimeout(ctx, s.cfg.PeerTimeout)
	defer cancel()
	_, err = dfsv1.NewChunkClient(conn).Stat(ctx, &dfsv1.ChunkStatRequest{}) // names no chunk; the error shows which server answered
	return rpc.Answers(err)
}

// dataPeer returns a client for streams of file bytes to another chunkserver.
func (s *Server) dataPeer(id dfs.ServerID, lane rpc.Lane) (dfsv1.ChunkClient, error) {
	addr, err := s.members.lookup(id)
	if err != nil {
		return nil, err
	}
	conn, err := s.data.GetLane(addr, id, lane)
	if err != nil {
		return nil, err
	}
	return dfsv1.NewChunkClient(conn), nil
}
