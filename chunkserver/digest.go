package chunkserver

import (
	"cmp"
	"context"

	"dfs/internal/dfs"
	"dfs/internal/dfserr"
	"dfs/internal/digest"
	dfsv1 "dfs/proto/dfs/v1"
)

// Digest hashes the bytes that Read would return, with the same checks.
func (h *handlers) Digest(ctx context.Context, req *dfsv1.DigestRequest) (*dfsv1.DigestReply, error) {
	s, id := h.srv, dfs.ChunkID(req.GetChunk())
	off, n := req.GetOffset(), req.GetLength()
	if !dfs.CheckRange(off, n, dfs.MaxChunkSize) || n > dfs.MaxDigest || off%digest.PieceSize != 0 {
		return nil, dfserr.Errorf(dfserr.ErrInvalid, "digest of %d bytes at %d of chunk %s", n, off, id)
	}
	size := cmp.Or(req.GetPieceSize(), digest.PieceSize)
	if size != digest.PieceSize && size != dfs.BlockSize {
		return nil, dfserr.Errorf(dfserr.ErrInvalid, "digest of chunk %s in pieces of %d bytes", id, size)
	}
	want := readState{dfs.Version(req.GetVersion()), dfs.Index(req.GetAsOf())}
	if err := s.authorizeAsOf(ctx, id, want.asOf, req.GetPermit(), false); err != nil {
		return nil, err
	}
	c, err := s.chunks.acquire(id)
	if err != nil {
		return nil, err
	}
	defer s.chunks.release(c)
	reply := &dfsv1.DigestReply{PieceSize: req.GetPieceSize()}
	for end := off + n; off < end; off += dfs.FrameSize {
		if err := ctx.Err(); err != nil {
			return nil, err
		}
		f, err := c.readFrame(ctx, want, off, min(end-off, dfs.FrameSize), true)
		if err != nil {
			return nil, err
		}
		got := f.Len()
		reply.Pieces = digest.AppendPieces(reply.Pieces, f.Bytes(s.buffers), size)
		if f.Free(); got < dfs.FrameSize {
			break
		}
	}
	reply.PowerFailedAt = s.powerFailedAt.Load()
	return reply, nil
}
