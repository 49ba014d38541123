package rpc

import (
	"strconv"

	"google.golang.org/grpc"
	"google.golang.org/grpc/metadata"
)

// piecesKey is set in a stream's header metadata if the server accepts a mutation's data in pieces
// (docs/design/write-path.md). Its value is the size of a piece, in bytes.
const piecesKey = "dfs-pieces"

// OfferPieces tells a stream's client that it may send data in pieces of the given size, unless
// that is not positive. The handler must call it before it sends the header.
func OfferPieces(stream grpc.ServerStream, size int64) error {
	if size <= 0 {
		return nil
	}
	return stream.SetHeader(metadata.Pairs(piecesKey, strconv.FormatInt(size, 10)))
}

// PieceSize returns the size that the server has passed to OfferPieces, or 0. It waits for the
// stream's header.
func PieceSize(stream grpc.ClientStream) int64 {
	header, err := stream.Header()
	if err != nil || len(header.Get(piecesKey)) == 0 {
		return 0
	}
	size, err := strconv.ParseInt(header.Get(piecesKey)[0], 10, 32)
	if err != nil {
		return 0
	}
	return max(0, size)
}
