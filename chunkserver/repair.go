package chunkserver

import (
	"context"
	"slices"

	"dfs/internal/dfs"
	"dfs/internal/dfserr"
	"dfs/internal/rpc"
	dfsv1 "dfs/proto/dfs/v1"
)

// repair replaces the corrupt blocks of the local replica with good ones from other replicas. Reads
// and writes continue meanwhile.
func (c *chunk) repair(ctx context.Context) error {
	v, err := c.readable(ctx, 0)
	if err != nil {
		return err
	}
	// The store can repair only committed bytes, so first have it learn that the whole log is
	// committed.
	if v.primary {
		err = v.rep.SetCommitted(v.committed)
	} else if upTo, dirtyErr := v.rep.DirtyUpTo(0, dfs.MaxChunkSize); dirtyErr != nil {
		err = dirtyErr
	} else if upTo != 0 {
		err = c.confirmCommit(ctx, v, upTo)
	}
	if err != nil {
		return err
	}
	c.mu.Lock()
	cfg := c.cfg
	c.mu.Unlock()
	if cfg == nil { // the role was revoked meanwhile
		return dfserr.Errorf(dfserr.ErrStaleVersion, "repair chunk %s version %d", c.id, v.version)
	}
	err = v.rep.Repair(ctx, func(asOf dfs.Index, off, n int64) ([]byte, error) {
		// No version above the view's can have mutations while the view is valid. A read of the
		// present is then the same, and does not depend on the primary.
		if asOf > dfs.Index(cfg.version) && !cfg.ownerless {
			asOf = 0
		}
		b, err := c.readFromPeers(ctx, cfg, asOf, off, n)
		if err == nil && !c.viewValid(v) { // the peer may have committed mutations that this log will never get
			err = dfserr.Errorf(dfserr.ErrStaleVersion, "repair chunk %s version %d", c.id, v.version)
		}
		return b, err
	})
	if err != nil {
		return err
	}
	c.srv.log.Info("replica repaired", "chunk", c.id, "version", v.version)
	c.srv.beats.forgetCorrupt(c.id)
	return nil
}

// readFromPeers returns n bytes at off, all within one block and as of an index, from the first
// other replica that has them intact. If the chunk was truncated meanwhile, bytes beyond its end
// are zero.
func (c *chunk) readFromPeers(ctx context.Context, cfg *chunkConfig, asOf dfs.Index, off, n int64) ([]byte, error) {
	err := dfserr.Errorf(dfserr.ErrNoReplica, "chunk %s has no other replica", c.id)
	for _, server := range cfg.replicas {
		if server == c.srv.ID() {
			continue
		}
		var b []byte
		req := &dfsv1.ReadRequest{Chunk: uint64(c.id), Version: uint64(cfg.version), AsOf: uint64(asOf), Offset: off, Length: n}
		if b, err = c.srv.readBlock(ctx, server, req); err == nil {
			return append(b, make([]byte, n-int64(len(b)))...), nil
		}
	}
	return nil, err
}

// readBlock reads a part of one block from another server.
func (s *Server) readBlock(ctx context.Context, server dfs.ServerID, req *dfsv1.ReadRequest) ([]byte, error) {
	id, off, n := dfs.ChunkID(req.GetChunk()), req.GetOffset(), req.GetLength()
	ctx, cancel := context.WithTimeout(ctx, s.cfg.PeerTimeout)
	defer cancel()
	peer, err := s.dataPeer(server)
	if err != nil {
		return nil, err
	}
	stream, err := peer.Read(ctx, req)
	if err != nil {
		return nil, err
	}
	header := new(dfsv1.ReadHeader)
	frame := rpc.Frame{Header: header}
	if err := stream.RecvMsg(&frame); err != nil {
		return nil, err
	}
	defer frame.Free()
	b := slices.Clone(frame.Bytes())
	if header.GetOffset() != off || int64(len(b)) > n || !slices.Equal(header.GetCrcs(), dfs.BlockCRCs(off, b)) {
		return nil, dfserr.Errorf(dfserr.ErrCorrupt, "chunk %s: %d bytes at %d from server %s fail their checksum", id, len(b), off, server)
	}
	return b, nil
}
