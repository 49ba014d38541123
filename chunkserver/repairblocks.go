package chunkserver

import (
	"context"
	"errors"
	"slices"

	"dfs/chunkserver/store"
	"dfs/internal/dfs"
	"dfs/internal/dfserr"
	"dfs/internal/rpc"
	dfsv1 "dfs/proto/dfs/v1"
)

// repair replaces the corrupt blocks of the local replica with good ones from other replicas. Reads
// and writes continue meanwhile.
func (c *chunk) repair(ctx context.Context) error {
	rep, fetch, err := c.fetcher(ctx)
	if err == nil {
		err = rep.Repair(ctx, fetch)
	}
	if err != nil {
		return err
	}
	c.srv.log.Info("replica repaired", "chunk", c.id)
	c.srv.beats.forgetCorrupt(c.id)
	return nil
}

// fetcher returns the local replica, and a function that reads its corrupt blocks from the others.
func (c *chunk) fetcher(ctx context.Context) (*store.Replica, store.Fetch, error) {
	if err := c.repairHeaders(ctx, true); err != nil {
		return nil, nil, err
	}
	v, err := c.learnCommit(ctx) // The store can repair only committed bytes.
	if err != nil {
		return nil, nil, err
	}
	cfg, err := c.configOf(v)
	if err != nil {
		return nil, nil, err
	}
	silent := map[dfs.ServerID]error{}
	return v.rep, func(asOf dfs.Index, off, n int64) ([]byte, error) {
		// No version above the view's can have mutations while the view is valid. A read of the
		// present is then the same, and does not depend on the primary.
		if asOf > dfs.Index(cfg.version) && !cfg.ownerless {
			asOf = 0
		}
		b, err := c.readFromPeers(ctx, cfg, silent, asOf, off, n)
		// Under a later view, the peer may have committed mutations that this log will never get,
		// and a new member may have the bytes that the others lack.
		if !c.viewValid(v) {
			err = dfserr.Errorf(dfserr.ErrStaleVersion, "repair chunk %s version %d", c.id, v.version)
		}
		return b, err
	}, nil
}

// configOf returns the configuration in which a repair has got a view.
func (c *chunk) configOf(v view) (*chunkConfig, error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.cfg == nil { // the role was revoked meanwhile
		return nil, dfserr.Errorf(dfserr.ErrStaleVersion, "repair chunk %s version %d", c.id, v.version)
	}
	return c.cfg, nil
}

// readFromPeers returns n bytes at off, all within one block and as of an index, from the first
// other replica that has them intact. If the chunk was truncated meanwhile, bytes beyond its end
// are zero. It returns ErrStateLost if every other replica has answered that it lacks them. It
// skips the servers in silent, and adds those that do not answer.
func (c *chunk) readFromPeers(ctx context.Context, cfg *chunkConfig, silent map[dfs.ServerID]error, asOf dfs.Index, off, n int64) ([]byte, error) {
	failure := dfserr.Errorf(dfserr.ErrStateLost, "chunk %s: no other replica has %d bytes at %d intact", c.id, n, off)
	for _, server := range cfg.replicas {
		if server == c.srv.ID() {
			continue
		}
		if err := silent[server]; err != nil {
			failure = err
			continue
		}
		req := &dfsv1.ReadRequest{Chunk: uint64(c.id), Version: uint64(cfg.version), AsOf: uint64(asOf), Offset: off, Length: n, ForRepair: true}
		b, _, err := c.srv.readBlock(ctx, server, req)
		if err == nil {
			return append(b, make([]byte, n-int64(len(b)))...), nil
		}
		if !errors.Is(err, dfserr.ErrCorrupt) && !errors.Is(err, dfserr.ErrStateLost) {
			failure = err
		}
		if !rpc.Answers(err) {
			silent[server] = err
		}
	}
	return nil, failure
}

// readBlock reads a part of one block from another server, and also returns the chunk's length.
func (s *Server) readBlock(ctx context.Context, server dfs.ServerID, req *dfsv1.ReadRequest) (_ []byte, length int64, _ error) {
	id, off, n := dfs.ChunkID(req.GetChunk()), req.GetOffset(), req.GetLength()
	ctx, cancel := context.WithTimeout(ctx, s.cfg.PeerTimeout)
	defer cancel()
	peer, err := s.dataPeer(server, s.data.LaneOf(id))
	if err != nil {
		return nil, 0, err
	}
	stream, err := peer.Read(ctx, req)
	if err != nil {
		return nil, 0, err
	}
	header := new(dfsv1.ReadHeader)
	frame := rpc.Frame{Header: header}
	if err := stream.RecvMsg(&frame); err != nil {
		return nil, 0, err
	}
	defer frame.Free()
	b := slices.Clone(frame.Bytes())
	if header.GetOffset() != off || int64(len(b)) > n || !slices.Equal(header.GetCrcs(), dfs.BlockCRCs(off, b)) {
		return nil, 0, dfserr.Errorf(dfserr.ErrUnavailable, "chunk %s: %d bytes at %d from server %s were damaged in transit", id, len(b), off, server)
	}
	return b, header.GetChunkLength(), nil
}
