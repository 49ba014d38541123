package chunkserver

import (
	"context"
	"errors"
	"io"
	"time"

	"google.golang.org/grpc"

	"dfs/chunkserver/internal/fragments"
	"dfs/internal/dfs"
	"dfs/internal/dfserr"
	"dfs/internal/rpc"
	dfsv1 "dfs/proto/dfs/v1"
)

// This file has both ends of the calls with which chunkservers send fragments to one another.

// ReadFragment returns one frame of a stored fragment, or the checksums of its blocks.
func (h *handlers) ReadFragment(req *dfsv1.ReadFragmentRequest, stream grpc.ServerStreamingServer[dfsv1.ReadFrame]) error {
	s := h.srv
	if err := s.authorizeCopy(stream.Context(), dfs.ChunkID(req.GetStripe()), req.GetPermit()); err != nil {
		return err
	}
	if err := s.fragments.AwaitRead(stream.Context(), dfs.ChunkID(req.GetStripe()), dfs.Share(req.GetShare())); err != nil {
		return err
	}
	p, err := s.fragments.ReadFragment(stream.Context(), req)
	if err != nil {
		return err
	}
	defer p.Free()
	return s.sendPiece(stream, req.GetOffset(), p)
}

// ComputeFragment returns a fragment of a new stripe, which it computes from the replica.
func (h *handlers) ComputeFragment(req *dfsv1.ComputeFragmentRequest, stream grpc.ServerStreamingServer[dfsv1.ReadFrame]) error {
	s := h.srv
	if err := s.authorizeCopy(stream.Context(), dfs.ChunkID(req.GetStripe().GetChunk()), req.GetPermit()); err != nil {
		return err
	}
	return s.sendUnlessStuck(stream, dfs.ChunkID(req.GetStripe().GetChunk()), func(stream grpc.ServerStream) error {
		off := int64(0)
		return s.fragments.Compute(stream.Context(), req, func(p fragments.Piece) error {
			off += p.Len()
			if err := s.store().SpendSending(stream.Context(), dfs.ShareMove, p.Len()); err != nil {
				return err
			}
			return s.sendPiece(stream, off-p.Len(), p)
		})
	})
}

func (s *Server) sendPiece(stream grpc.ServerStream, off int64, p fragments.Piece) error {
	s.counters.fragmentBytesSent.Add(p.Len())
	return stream.SendMsg(&rpc.Frame{Header: &dfsv1.ReadHeader{Offset: off, Length: p.Len(), Crcs: p.CRCs}, Data: p.Data})
}

// fragmentPeers implements fragments.Peers.
type fragmentPeers struct{ srv *Server }

// callStreamRead is the longest range of a fragment that travels on the call stream. A longer one
// is worth a stream of its own, which copies nothing.
const callStreamRead = 16 * dfs.KiB

// conn returns a connection for a reply of n bytes. With restarted it connects at once to a server
// that has refused the last attempt.
func (p fragmentPeers) conn(ctx context.Context, server dfs.ServerID, n int64, restarted bool) (grpc.ClientConnInterface, error) {
	s := p.srv
	addr, err := s.members.lookup(server)
	if err == nil && restarted {
		ctx, cancel := context.WithTimeout(ctx, probeTimeout)
		defer cancel()
		_, err = s.data.GetUp(ctx, addr, server)
	}
	switch {
	case err != nil:
		return nil, err
	case n <= callStreamRead:
		return s.data.GetCalls(addr, server)
	}
	return s.data.GetServer(addr, server)
}

// Read implements fragments.Peers. The reply is one message, so a unary call fits.
func (p fragmentPeers) Read(ctx context.Context, server dfs.ServerID, req *dfsv1.ReadFragmentRequest, patient bool) (fragments.Piece, error) {
	s, timeout := p.srv, p.srv.cfg.PeerTimeout
	if patient {
		timeout = s.cfg.CopyTimeout
	}
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	conn, err := p.conn(ctx, server, req.GetLength(), patient)
	if err != nil {
		return fragments.Piece{}, err
	}
	header := new(dfsv1.ReadHeader)
	frame := rpc.Frame{Header: header}
	const method = dfsv1.Chunk_ReadFragment_FullMethodName
	if patient {
		err = s.detector.Over(conn, server).Invoke(ctx, method, req, &frame)
	} else {
		err = s.detector.Try(ctx, server, func(ctx context.Context) error { return conn.Invoke(ctx, method, req, &frame) })
	}
	if err == nil && header.GetOffset() != req.GetOffset() {
		err = dfserr.Errorf(dfserr.ErrCorrupt, "the reply is for offset %d instead of %d", header.GetOffset(), req.GetOffset())
	}
	if err != nil {
		frame.Free()
		return fragments.Piece{}, err
	}
	s.detector.Heard(server)
	return fragments.Piece{Data: frame.Take(), CRCs: header.GetCrcs()}, nil
}

// Compute implements fragments.Peers. The source may queue the call for long, so only the failure
// detector can tell that it has stopped.
func (p fragmentPeers) Compute(ctx context.Context, server dfs.ServerID, req *dfsv1.ComputeFragmentRequest, add func(fragments.Piece) error) error {
	s := p.srv
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	s.start(func() { s.cancelIfStopped(ctx, server, cancel) })
	conn, err := p.conn(ctx, server, dfs.FrameSize, true)
	if err != nil {
		return err
	}
	stream, err := dfsv1.NewChunkClient(conn).ComputeFragment(ctx, req)
	for err == nil {
		header := new(dfsv1.ReadHeader)
		frame := rpc.Frame{Header: header}
		if err = stream.RecvMsg(&frame); err == nil {
			s.detector.Heard(server)
			err = add(fragments.Piece{Data: frame.Data, CRCs: header.GetCrcs()})
		}
		frame.Free()
	}
	switch {
	case errors.Is(err, io.EOF):
		return nil
	case ctx.Err() != nil:
		return context.Cause(ctx)
	}
	return err
}

// cancelIfStopped watches a server until ctx ends.
func (s *Server) cancelIfStopped(ctx context.Context, server dfs.ServerID, cancel context.CancelCauseFunc) {
	tick := time.NewTicker(dfs.AskAfter)
	defer tick.Stop()
	for {
		select {
		case <-ctx.Done():
			return
		case <-tick.C:
		}
		if s.detector.Stopped(server) {
			cancel(dfserr.Errorf(dfserr.ErrUnavailable, "chunkserver %s does not respond", server))
		}
	}
}

// Silent implements fragments.Peers.
func (p fragmentPeers) Silent(server dfs.ServerID) bool { return p.srv.detector.Avoid(server) }
