package chunkio

import (
	"dfs/internal/rpc"
	dfsv1 "dfs/proto/dfs/v1"

	"dfs/internal/dfs"
)

// A chunkserver forwards a frame only once it has all of it, so a lone frame crosses the chain one
// hop after another. Data that is sent in pieces crosses all hops at once, for more CPU time
// (docs/design/write-path.md).

const (
	// OverlapBytes is the outstanding payload up to which pieces pay. With more, the frames
	// themselves keep all hops busy.
	OverlapBytes = dfs.WriterWindowBytes / 2
	// minPieces is the fewest full pieces into which a mutation is divided, and maxPieces the most.
	minPieces = 4
	maxPieces = 32
)

// overlapsHopsLocked reports whether an outstanding mutation would gain from pieces.
func (w *Writer) overlapsHopsLocked(p *Pending) bool {
	return p.m.Awaited && p.attempts == 1 && len(w.loc.Replicas) > 1 && w.bytes <= OverlapBytes
}

// pieceSizeFor returns the size of the pieces in which to send an attempt, or 0 for a whole frame.
// A distant server gets whole frames, because pieces would wait longer for its HTTP/2 window.
func (st *stream) pieceSizeFor(s *sending) int64 {
	size, n := st.pieceSize.Load(), int64(s.data.Len())
	if !s.overlap || size == 0 || n < minPieces*size || st.server.roundTrip.Load() >= int64(rpc.LongRoundTrip) {
		return 0
	}
	return max(size, (n+maxPieces-1)/maxPieces)
}

// sendInPieces sends a frame's header, and then its data in pieces. It frees the data.
func sendInPieces(call dfsv1.Chunk_WriteClient, s *sending, size int64) error {
	whole := rpc.Frame{Data: s.data}
	defer whole.Free()
	var lengths []int64
	for left := int64(whole.Len()); left > 0; left -= size {
		lengths = append(lengths, min(left, size))
	}
	pieces, err := whole.Divide(lengths)
	if err != nil {
		return err
	}
	s.header.InPieces = true
	err = call.SendMsg(&rpc.Frame{Header: s.header})
	for _, piece := range pieces {
		if err == nil {
			err = call.SendMsg(&rpc.Frame{Data: piece})
		}
		piece.Free()
	}
	return err
}
