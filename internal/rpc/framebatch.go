package rpc

import (
	"google.golang.org/grpc"
	"google.golang.org/grpc/mem"
	"google.golang.org/grpc/metadata"

	"dfs/internal/dfserr"
)

// batchingKey is set in a stream's header metadata if the server accepts frames that batch several
// mutations (docs/design/write-path.md).
const batchingKey = "dfs-together"

// OfferBatching tells a stream's client that it may send batched frames. The handler must call it
// before it sends the first message.
func OfferBatching(stream grpc.ServerStream) error {
	return stream.SendHeader(metadata.Pairs(batchingKey, "1"))
}

// AcceptsBatching reports whether the server has called OfferBatching. It waits for the stream's
// header, which an older server sends only with its first message.
func AcceptsBatching(stream grpc.ClientStream) bool {
	header, err := stream.Header()
	return err == nil && len(header.Get(batchingKey)) > 0
}

// Divide splits the payload into pieces of the given lengths. Each piece has its own references,
// and the frame's are freed. If the lengths do not add up to the payload's, Divide returns
// ErrInvalid and leaves the frame unchanged.
func (f *Frame) Divide(lengths []int64) ([]mem.BufferSlice, error) {
	left := int64(f.Len())
	for _, n := range lengths {
		if n < 0 || n > left {
			return nil, dfserr.Errorf(dfserr.ErrInvalid, "frame of %d bytes does not match the lengths of its %d pieces",
				f.Len(), len(lengths))
		}
		left -= n
	}
	if left > 0 {
		return nil, dfserr.Errorf(dfserr.ErrInvalid, "frame of %d bytes has %d pieces that are %d bytes too short",
			f.Len(), len(lengths), left)
	}
	cur := cursor{bufs: f.Data, left: f.Len()}
	pieces := make([]mem.BufferSlice, len(lengths))
	for i, n := range lengths {
		pieces[i] = cur.slice(int(n))
	}
	f.Free()
	return pieces, nil
}
