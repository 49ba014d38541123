package rpc

import (
	"context"
	"encoding/binary"
	"errors"
	"io"

	"google.golang.org/grpc"
	"google.golang.org/grpc/mem"

	"dfs/internal/dfserr"
)

// rawStream is the transport stream from which a call's messages are read. gRPC does not export it,
// but the grpc.ServerTransportStream that handlers get has these methods. Without them a Receiver
// still works, but learns a message's length only after receiving it.
type rawStream interface {
	ReadMessageHeader(header []byte) error
	Read(n int) (mem.BufferSlice, error)
}

// Receiver reads frames from a stream in a handler, with admission control. Until a frame is
// admitted, at most one HTTP/2 window of it enters this process.
type Receiver struct {
	stream grpc.ServerStream
	raw    rawStream // nil if gRPC does not provide it
	header [5]byte   // gRPC's message prefix: compression flag and length
}

// NewReceiver returns a Receiver for a stream of this package's Server. The caller must not also
// use the stream's RecvMsg.
func NewReceiver(stream grpc.ServerStream) *Receiver {
	raw, _ := grpc.ServerTransportStreamFromContext(stream.Context()).(rawStream)
	return &Receiver{stream: stream, raw: raw}
}

// Receive is like RecvMsg, but first calls admit, which may block, with the length of the next
// message in bytes. If admit fails, Receive returns its error and the stream must not be used
// again.
func (r *Receiver) Receive(f *Frame, admit func(n int) error) error {
	if r.raw == nil {
		if err := r.stream.RecvMsg(f); err != nil {
			return err
		}
		err := admit(f.Len())
		if err != nil {
			f.Free()
		}
		return err
	}
	if err := r.raw.ReadMessageHeader(r.header[:]); err != nil {
		return r.failed(err)
	}
	n := int64(binary.BigEndian.Uint32(r.header[1:]))
	if r.header[0] != 0 || n > MaxMessage {
		return dfserr.Errorf(dfserr.ErrInvalid, "message of %d bytes, format %d: the limit is %d, and compression is not supported",
			n, r.header[0], MaxMessage)
	}
	if err := admit(int(n)); err != nil {
		return err
	}
	data, err := r.raw.Read(int(n))
	if err != nil {
		return r.failed(err)
	}
	defer data.Free()
	if err := Codec().Unmarshal(data, f); err != nil {
		return dfserr.Errorf(dfserr.ErrInvalid, "receive a frame: %v", err)
	}
	return nil
}

// failed translates an error of raw. io.EOF, between messages, passes unchanged.
func (r *Receiver) failed(err error) error {
	switch ctx := r.stream.Context(); {
	case errors.Is(err, io.EOF):
		return io.EOF
	case ctx.Err() != nil:
		return dfserr.Errorf(context.Cause(ctx), "receive a frame")
	default:
		return dfserr.Errorf(dfserr.ErrUnavailable, "receive a frame: %v", err)
	}
}
