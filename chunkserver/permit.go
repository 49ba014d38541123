package chunkserver

import (
	"context"

	"dfs/internal/auth"
	"dfs/internal/claim"
	"dfs/internal/dfs"
	"dfs/internal/dfserr"
	"dfs/internal/rpc"
	dfsv1 "dfs/proto/dfs/v1"
)

// What others say that a master has said (docs/adr/0040-users-and-permits.md).

// authorizeClient returns an error when the client that makes a call may not read, or write, a chunk. One
// that may ask on behalf of some users only needs a permit.
func (s *Server) authorizeClient(ctx context.Context, chunk dfs.ChunkID, permit []byte, write bool) error {
	v, _ := rpc.Caller(ctx).(*auth.Visitor)
	if !v.Limited() {
		return nil
	}
	keys, err := s.keys(ctx)
	if err != nil {
		return err
	}
	return auth.CheckChunk(keys.chunks, permit, v.Member, chunk, write)
}

// permitKeys are by what a chunkserver checks permits, as the master said last.
type permitKeys struct {
	chunks []auth.ChunkKey
	seal   []byte // of configurations; empty: the master seals none
}

// learnPermitKeys takes the keys by which permits are checked from now on.
func (s *Server) learnPermitKeys(reply *dfsv1.HeartbeatReply) {
	keys := &permitKeys{seal: reply.GetSealKey()}
	for _, k := range reply.GetPermitKeys() {
		keys.chunks = append(keys.chunks, auth.ChunkKey{Period: k.GetPeriod(), Key: k.GetKey()})
	}
	s.permitKeys.Store(keys)
}

// keys returns them, and waits for the first heartbeat when the server has just started.
func (s *Server) keys(ctx context.Context) (*permitKeys, error) {
	if keys := s.permitKeys.Load(); keys != nil {
		return keys, nil
	}
	if _, err := s.serving.wait(ctx, s.cfg.PeerTimeout); err != nil {
		return nil, err
	}
	return s.permitKeys.Load(), nil // they come with the lease
}

// callingServer returns which chunkserver makes a call; 0: it is none, or may call everything.
func callingServer(ctx context.Context) dfs.ServerID {
	v, _ := rpc.Caller(ctx).(*auth.Visitor)
	if v == nil || v.Plain || v.Identity.Role != auth.Chunkserver {
		return 0
	}
	id, _ := dfs.ParseServerID(v.Identity.ID) // certificates of chunkservers have one
	return id
}

// verifySeal returns an error unless a configuration that somebody passes on is a master's.
func (s *Server) verifySeal(ctx context.Context, cfg *chunkConfig) error {
	if s.guard == nil {
		return nil
	}
	keys, err := s.keys(ctx)
	if err != nil || len(keys.seal) == 0 {
		return err
	}
	for _, r := range cfg.wire.GetReplicas() {
		if dfs.ServerID(r.GetServer()) == s.ID() && auth.Sealed(keys.seal, claim.Config(cfg.wire), r.GetPermit()) {
			return nil
		}
	}
	return dfserr.Errorf(dfserr.ErrNoPermit, "configuration of chunk %s version %d, which no master has made", cfg.chunk, cfg.version)
}

// checkFromPrimary returns an error when a chunkserver acts as the primary of a configuration and is
// not.
func checkFromPrimary(ctx context.Context, cfg *chunkConfig) error {
	if from := callingServer(ctx); from != 0 && from != cfg.primary() {
		return dfserr.Errorf(dfserr.ErrNoPermit, "chunkserver %s acts as the primary of chunk %s version %d", from, cfg.chunk, cfg.version)
	}
	return nil
}

// authorizeRead returns an error when whoever makes a call, a client or another chunkserver, may not read
// a chunk.
func (s *Server) authorizeRead(ctx context.Context, id dfs.ChunkID, permit []byte) error {
	if err := s.authorizeClient(ctx, id, permit, false); err != nil {
		return err
	}
	return s.authorizePeer(ctx, id, nil)
}

// authorizePeer returns an error when another chunkserver asks for a chunk of which it has no replica, and
// is not to get one. What is known here may be out of date, so the master says.
func (s *Server) authorizePeer(ctx context.Context, id dfs.ChunkID, permit []byte) error {
	from := callingServer(ctx)
	if from == 0 {
		return nil
	}
	if keys := s.permitKeys.Load(); keys != nil && auth.CheckChunk(keys.chunks, permit, from.String(), id, false) == nil {
		return nil
	}
	cfg, err := s.lookupConfig(ctx, id)
	if err == nil && !cfg.has(from) {
		err = dfserr.Errorf(dfserr.ErrNoPermit, "chunkserver %s asks for chunk %s, of which it has no replica", from, id)
	}
	return err
}

// authorizeStat is permitted for a question about a replica. Everybody may ask about none, which tells who
// answers; what costs more than an answer is up to masters.
func (s *Server) authorizeStat(ctx context.Context, req *dfsv1.ChunkStatRequest) error {
	if v, _ := rpc.Caller(ctx).(*auth.Visitor); v.Limited() && (req.GetVerify() || req.GetHoldAppends()) {
		return dfserr.Errorf(dfserr.ErrNoAccess, "%s has a replica verified, or appends held back", v.Member)
	}
	if req.GetChunk() == 0 {
		return nil
	}
	if from := callingServer(ctx); from != 0 {
		return dfserr.Errorf(dfserr.ErrNoAccess, "chunkserver %s asks about a replica", from)
	}
	return s.authorizeClient(ctx, dfs.ChunkID(req.GetChunk()), req.GetPermit(), false)
}
