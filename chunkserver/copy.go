package chunkserver

import (
	"cmp"
	"context"
	"errors"
	"io"

	"google.golang.org/grpc"
	"google.golang.org/grpc/mem"

	"dfs/chunkserver/store"
	"dfs/internal/dfs"
	"dfs/internal/dfserr"
	"dfs/internal/rpc"
	dfsv1 "dfs/proto/dfs/v1"
)

// pullRequest says what to copy from another replica's log.
type pullRequest struct {
	source  dfs.ServerID
	version dfs.Version       // the configuration that the copy is for
	keep    dfs.Seq           // drop the local mutations after this one first
	whole   bool              // replace the whole log instead
	last    dfs.Seq           // the source's last seq, if known
	permit  []byte            // the master's permit for a server that is not yet in the configuration
	salvage bool              // the source may be corrupt
	share   dfs.Share         // of both disks; only with whole
	sized   func(bytes int64) // if set, it gets the size that the source announces
}

// pull makes the local log a copy of the source's. The caller holds the token. Its error is a
// *peerError that names the failed replica.
func (c *chunk) pull(ctx context.Context, p pullRequest) error {
	if !p.whole {
		rep := c.replica()
		state, err := rep.State()
		if err != nil {
			return c.srv.localError(err)
		}
		if state.LastSeq > p.keep {
			c.srv.log.Info("dropping uncommitted mutations", "chunk", c.id, "from", p.keep+1, "to", state.LastSeq)
			if err := rep.DropAfter(p.keep); err != nil {
				return c.srv.localError(err)
			}
			if err := rep.Sync(); err != nil { // or a power failure could make this log the longest again
				return c.srv.localError(err)
			}
		}
		if p.keep == p.last {
			return nil
		}
	}
	rep, err := c.fetch(ctx, p)
	if err != nil {
		return err
	}
	c.setReplica(rep)
	return nil
}

// localError attributes err to this server's own replica.
func (s *Server) localError(err error) error { return &peerError{s.ID(), err} }

// fetch copies log records from another server into the store, durably. The returned replica
// replaces any earlier handle. Errors are as for pull; corrupt data is attributed to the source.
func (c *chunk) fetch(ctx context.Context, p pullRequest) (_ *store.Replica, err error) {
	s, id := c.srv, c.id
	defer func() {
		var blamed *peerError
		if err != nil && (!errors.As(err, &blamed) || errors.Is(err, dfserr.ErrCorrupt)) {
			err = &peerError{p.source, err}
		}
	}()
	peer, err := s.dataPeer(p.source, s.data.LaneOf(id))
	if err != nil {
		return nil, err
	}
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	req := &dfsv1.FetchLogRequest{Chunk: uint64(id), Version: uint64(p.version), AfterSeq: uint64(p.keep), Whole: p.whole, Permit: p.permit}
	if p.whole {
		req.Salvage = p.salvage
		req.Share = uint32(p.share)
		req.RoomBytes = max(1, s.store().MaxCopySize(id))
	}
	stream, err := peer.FetchLog(ctx, req)
	if err != nil {
		return nil, err
	}
	recv, err := c.receiveLog(ctx, stream, p)
	if err != nil {
		if recv != nil {
			recv.Abort()
		}
		if errors.Is(err, dfserr.ErrNoSpace) { // the source also returns this when this server lacks space
			err = s.localError(err)
		}
		return nil, err
	}
	rep, err := recv.Commit()
	if err != nil {
		return nil, s.localError(err)
	}
	if p.whole {
		s.beats.forgetCorrupt(id)
	}
	if p.salvage {
		_ = c.reportIfCorrupt(rep.CheckAsOf(0)) // lost blocks are no failure of this copy
	}
	return rep, nil
}

// receiveLog reads a stream of log bytes up to its end frame. If it returns a Receiver, even with
// an error, the caller must commit or abort it.
func (c *chunk) receiveLog(ctx context.Context, stream grpc.ServerStreamingClient[dfsv1.LogFrame], p pullRequest) (recv *store.Receiver, err error) {
	s, header := c.srv, new(dfsv1.LogHeader)
	frame := rpc.Frame{Header: header}
	for off := int64(0); ; {
		if err := c.awaitPeers(func() error { return stream.RecvMsg(&frame) }); err != nil {
			if errors.Is(err, io.EOF) {
				return recv, dfserr.Errorf(dfserr.ErrCorrupt, "copied log stops after %d bytes without an end marker", off)
			}
			return recv, err
		}
		if recv == nil {
			if p.sized != nil {
				p.sized(header.GetSizeBytes())
			}
			if recv, err = s.store().Receive(c.id, store.ReceiveOptions{Whole: p.whole, Size: header.GetSizeBytes()}); err != nil {
				frame.Free()
				return nil, s.localError(err)
			}
		}
		crc := uint32(0)
		for _, piece := range frame.Pieces() {
			crc = dfs.UpdateCRC(crc, piece)
		}
		n := int64(frame.Len())
		if header.GetLogOffset() != off || header.GetCrc() != crc {
			frame.Free()
			return recv, dfserr.Errorf(dfserr.ErrCorrupt, "copied log at byte %d: frame of %d bytes for %d has checksum %08x, not %08x",
				off, n, header.GetLogOffset(), crc, header.GetCrc())
		}
		for _, piece := range frame.Pieces() {
			if _, err := recv.Write(piece); err != nil {
				frame.Free()
				return recv, s.localError(err)
			}
		}
		frame.Free()
		s.meter.Copied.Add(n)
		c.copied.Add(n)
		off += n
		if err := cmp.Or(recv.Spend(ctx, p.share, n), s.store().SpendReceiving(ctx, p.share, n)); err != nil {
			return recv, err
		}
		if header.GetEnd() {
			return recv, nil
		}
	}
}

// FetchLog sends this replica's log, or its tail.
func (h *handlers) FetchLog(req *dfsv1.FetchLogRequest, stream grpc.ServerStreamingServer[dfsv1.LogFrame]) error {
	s := h.srv
	if err := s.authorizePeer(stream.Context(), dfs.ChunkID(req.GetChunk()), req.GetPermit()); err != nil {
		return err
	}
	if dfs.Share(req.GetShare()) == dfs.ShareClient { // an activation would drop a source that fails
		return s.sendLog(req, stream)
	}
	return s.sendUnlessStuck(stream, dfs.ChunkID(req.GetChunk()), func(stream grpc.ServerStream) error { return s.sendLog(req, stream) })
}

func (s *Server) sendLog(req *dfsv1.FetchLogRequest, stream grpc.ServerStream) error {
	c, err := s.chunks.acquire(dfs.ChunkID(req.GetChunk()))
	if err != nil {
		return err
	}
	defer s.chunks.release(c)
	rep, err := c.source(dfs.Version(req.GetVersion()))
	if errors.Is(err, dfserr.ErrStaleVersion) {
		// The configuration has not been activated yet. Trigger its activation.
		if _, err = c.readable(stream.Context(), dfs.Version(req.GetVersion())); err == nil {
			rep, err = c.source(dfs.Version(req.GetVersion()))
		}
	}
	var fetch store.Fetch
	if err == nil && req.GetSalvage() {
		rep, fetch, err = c.fetcher(stream.Context())
	}
	if err != nil {
		return err
	}
	reader, err := rep.LogReader(dfs.Seq(req.GetAfterSeq()), req.GetWhole())
	if err != nil {
		return c.reportIfCorrupt(err)
	}
	defer reader.Close()
	if fetch != nil {
		reader.Salvage(fetch)
	}
	size := reader.Size()
	if free := req.GetRoomBytes(); free > 0 && size > free {
		return dfserr.Errorf(dfserr.ErrNoSpace, "copy of chunk %s needs %d bytes, but the receiver has only %d free", c.id, size, free)
	}
	ctx, share, header := stream.Context(), dfs.Share(req.GetShare()), new(dfsv1.LogHeader)
	for off := int64(0); ; {
		// A small log counts as a full frame, which takes about as long as its seek.
		cost := min(dfs.FrameSize, max(size, dfs.FrameSize, off)-off)
		if err := cmp.Or(rep.Spend(ctx, share, cost), s.store().SpendSending(ctx, share, min(cost, size))); err != nil {
			return err
		}
		buf := s.buffers.Frame()
		n, err := fill(reader, *buf)
		if err != nil && !errors.Is(err, io.EOF) {
			s.buffers.Put(buf)
			return c.reportIfCorrupt(err)
		}
		*buf = (*buf)[:n]
		header.Reset()
		header.LogOffset, header.Crc, header.End = off, dfs.CRC(*buf), err != nil
		if off == 0 {
			header.SizeBytes = size
		}
		if header.End {
			header.LastSeq, header.CommittedSeq = uint64(reader.LastSeq()), uint64(reader.Committed())
		}
		frame := rpc.Frame{Header: header, Data: mem.BufferSlice{s.buffers.Own(buf)}}
		sendErr := stream.SendMsg(&frame)
		frame.Free()
		if sendErr != nil {
			return sendErr
		}
		c.copied.Add(int64(n))
		off += int64(n)
		if header.End {
			return nil
		}
	}
}

// source returns the replica to copy from, if it has the given version or was prepared for it. A
// replica on a failed disk cannot store a new version, so a lower one is accepted there.
func (c *chunk) source(version dfs.Version) (*store.Replica, error) {
	rep, err := c.open()
	if err != nil {
		return nil, err
	}
	state, err := rep.State()
	if err != nil {
		return nil, c.reportIfCorrupt(err)
	}
	if state.Version < version && rep.OnFailedDisk() {
		return rep, nil
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.promised != version && state.Version != version {
		return nil, dfserr.Errorf(dfserr.ErrStaleVersion, "copy of chunk %s version %d: this replica has version %d",
			c.id, version, max(c.promised, state.Version))
	}
	return rep, nil
}

// reportIfCorrupt reports the replica to the master if err is ErrCorrupt, and returns err. The
// replica keeps serving blocks with valid checksums, because those may be corrupt on the others.
func (c *chunk) reportIfCorrupt(err error) error {
	if errors.Is(err, dfserr.ErrCorrupt) {
		c.srv.reportCorrupt(c.id, err)
	}
	return err
}

// fill reads until p is full or r ends. At the end it returns io.EOF with the last bytes.
func fill(r io.Reader, p []byte) (int, error) {
	n := 0
	for n < len(p) {
		m, err := r.Read(p[n:])
		n += m
		if err != nil {
			return n, err
		}
	}
	return n, nil
}
