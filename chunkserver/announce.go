package chunkserver

import (
	"context"

	"dfs/internal/dfs"
	"dfs/internal/dfserr"
	dfsv1 "dfs/proto/dfs/v1"
)

// announce answers an authorized request for a prefetch. It also confirms the chunk's
// configuration, for which the first read would otherwise wait.
func (s *Server) announce(ctx context.Context, req *dfsv1.ReadRequest, want readState) (*dfsv1.ReadHeader, error) {
	id, bytes := dfs.ChunkID(req.GetChunk()), dfs.Range{Off: req.GetOffset(), Len: req.GetPrefetch()}
	if req.GetLength() != 0 || bytes.Len > dfs.PrefetchSize || !dfs.CheckRange(bytes.Off, bytes.Len, dfs.MaxChunkSize) {
		return nil, dfserr.Errorf(dfserr.ErrInvalid, "prefetch of %d bytes at %d of chunk %s", bytes.Len, bytes.Off, id)
	}
	header := new(dfsv1.ReadHeader)
	if s.store().Hung(id) && s.store().Has(id) || req.GetDeclineAt() > 0 && s.verdicts.slowLink(s.ID()) {
		return header, nil
	}
	if rep, err := s.store().Replica(id); err == nil && req.GetDeclineAt() > 0 {
		if load := uint32(rep.LoadIfClosed()); load >= req.GetDeclineAt() {
			return &dfsv1.ReadHeader{Declined: load}, nil
		}
	}
	c, err := s.chunks.acquire(id)
	if err != nil {
		return nil, err
	}
	defer s.chunks.release(c)
	err = c.readEither(ctx, want, func() error {
		v, err := c.viewFor(ctx, want)
		if err == nil {
			accepted, load := v.rep.Prefetch(want.asOf, bytes, int(req.GetDeclineAt()))
			header.Prefetching, header.Declined = accepted, uint32(load)
		}
		return err
	}, func(v *codedView) error {
		header.Prefetching = v.Prefetch(bytes)
		return nil
	})
	return header, err
}
