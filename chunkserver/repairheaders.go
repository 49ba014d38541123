package chunkserver

import (
	"cmp"
	"context"
	"errors"

	"dfs/chunkserver/store"
	"dfs/internal/dfs"
	"dfs/internal/dfserr"
	dfsv1 "dfs/proto/dfs/v1"
)

// A replica needs its record headers to find the states of snapshots. This file gets the damaged
// ones from the other replicas.

// ReadHeaders returns the intact record headers of some mutations.
func (h *handlers) ReadHeaders(ctx context.Context, req *dfsv1.ReadHeadersRequest) (*dfsv1.ReadHeadersReply, error) {
	s, id := h.srv, dfs.ChunkID(req.GetChunk())
	if err := s.authorizePeer(ctx, id, nil); err != nil {
		return nil, err
	}
	leave, err := s.store().AdmitRead(id)
	if err != nil {
		return nil, err
	}
	defer leave()
	rep, err := s.store().Replica(id)
	if err != nil {
		return nil, err
	}
	headers, err := rep.Headers(dfs.Seq(req.GetAfterSeq()), dfs.Seq(req.GetLastSeq()))
	if err != nil {
		return nil, err
	}
	return &dfsv1.ReadHeadersReply{Headers: headers}, nil
}

// repairHeaders is store.Replica.RepairHeaders with the chunk's other replicas. Only a caller that
// will rewrite or copy the log needs their lengths. A read for another replica's repair must not
// ask for them, because that replica may be asking for the same.
func (c *chunk) repairHeaders(ctx context.Context, withLengths bool) error {
	v, err := c.readable(ctx, 0)
	if err != nil {
		return err
	}
	cfg, err := c.configOf(v)
	if err != nil {
		return err
	}
	opts := store.HeaderSources{
		ChunkSize: cfg.chunkSize,
		Headers:   func(after, last dfs.Seq) ([][]byte, error) { return c.headersOfPeers(ctx, cfg, after, last) },
	}
	if withLengths {
		opts.Length = func(asOf dfs.Index) (int64, error) { return c.lengthOfPeers(ctx, cfg, asOf) }
	}
	return v.rep.RepairHeaders(opts)
}

// headersOfPeers implements store.HeaderSources.Headers.
func (c *chunk) headersOfPeers(ctx context.Context, cfg *chunkConfig, after, last dfs.Seq) (replies [][]byte, _ error) {
	req := &dfsv1.ReadHeadersRequest{Chunk: uint64(c.id), AfterSeq: uint64(after), LastSeq: uint64(last)}
	err := c.askPeers(cfg, func(server dfs.ServerID) error {
		peer, err := c.srv.peer(server)
		if err != nil {
			return err
		}
		ctx, cancel := context.WithTimeout(ctx, c.srv.cfg.PeerTimeout)
		defer cancel()
		reply, err := peer.ReadHeaders(ctx, req)
		replies = append(replies, reply.GetHeaders())
		return err
	})
	return replies, err
}

// lengthOfPeers implements store.HeaderSources.Length.
func (c *chunk) lengthOfPeers(ctx context.Context, cfg *chunkConfig, asOf dfs.Index) (int64, error) {
	found := int64(-1)
	err := c.askPeers(cfg, func(server dfs.ServerID) error {
		req := &dfsv1.ReadRequest{
			Chunk: uint64(c.id), Version: uint64(cfg.version), AsOf: uint64(asOf), Offset: cfg.chunkSize - 1, Length: 1, ForRepair: true,
		}
		_, length, err := c.srv.readBlock(ctx, server, req)
		if err != nil {
			return err
		}
		req.Offset = max(0, length-1)
		if _, _, err = c.srv.readBlock(ctx, server, req); err == nil {
			found = length
		}
		return err
	})
	if found >= 0 {
		return found, nil
	}
	return 0, cmp.Or(err, dfserr.Errorf(dfserr.ErrStateLost, "chunk %s: no other replica knows its length as of index %d", c.id, asOf))
}

// askPeers calls ask for each other replica. It fails unless each has either answered, or said that
// damage has taken the answer.
func (c *chunk) askPeers(cfg *chunkConfig, ask func(dfs.ServerID) error) (failure error) {
	for _, server := range cfg.replicas {
		if server == c.srv.ID() {
			continue
		}
		if err := ask(server); err != nil && !errors.Is(err, dfserr.ErrCorrupt) && !errors.Is(err, dfserr.ErrStateLost) {
			failure = dfserr.Errorf(dfserr.ErrUnavailable, "repair the record headers of chunk %s with server %s: %v", c.id, server, err)
		}
	}
	return failure
}
