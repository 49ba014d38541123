package rpc

import (
	"google.golang.org/grpc"
	"google.golang.org/grpc/mem"
	"google.golang.org/grpc/metadata"

	"dfs/internal/dfserr"
)

// batchingKey stands in the header metadata of a stream whose serving end takes frames that carry
// several (docs/adr/0046-together.md).
const batchingKey = "dfs-together"

// OfferTogether tells the client of a stream that its frames may carry several. It comes before the
// first message.
func OfferTogether(stream grpc.ServerStream) error {
	return stream.SendHeader(metadata.Pairs(batchingKey, "1"))
}

// TakesTogether reports whether the other end has said OfferTogether. It waits for the stream's
// first answer, which an older server gives with its first message.
func TakesTogether(stream grpc.ClientStream) bool {
	header, err := stream.Header()
	return err == nil && len(header.Get(batchingKey)) > 0
}

// Divide cuts the payload into pieces of so many bytes, each with references of its own, which take
// the place of the frame's. ErrInvalid, with the frame as it was: it does not have exactly that
// many.
func (f *Frame) Divide(lengths []int64) ([]mem.BufferSlice, error) {
	left := int64(f.Len())
	for _, n := range lengths {
		if n < 0 || n > left {
			return nil, dfserr.Errorf(dfserr.ErrInvalid, "a frame of %d bytes with %d pieces of other lengths", f.Len(), len(lengths))
		}
		left -= n
	}
	if left > 0 {
		return nil, dfserr.Errorf(dfserr.ErrInvalid, "a frame of %d bytes whose %d pieces have %d less", f.Len(), len(lengths), left)
	}
	cur := cursor{bufs: f.Data, left: f.Len()}
	pieces := make([]mem.BufferSlice, len(lengths))
	for i, n := range lengths {
		pieces[i] = cur.slice(int(n))
	}
	f.Free()
	return pieces, nil
}
