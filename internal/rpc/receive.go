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

// rawStream is what a call's messages are read from. gRPC offers it to nobody, but the type that it
// gives handlers as grpc.ServerTransportStream has these methods; without them a Receiver works
// too, and is told of a message's length when it is here.
type rawStream interface {
	ReadMessageHeader(header []byte) error
	Read(n int) (mem.BufferSlice, error)
}

// Receiver takes frames from a stream, in the handler of a call, and lets no more of each into this
// process than an HTTP/2 window before there is room for it.
type Receiver struct {
	stream grpc.ServerStream
	raw    rawStream // nil: not to be had
	header [5]byte   // of a message: whether it is compressed, and its length
}

// NewReceiver returns a Receiver for a stream of a server of this package. The stream's own RecvMsg
// must not be used besides.
func NewReceiver(stream grpc.ServerStream) *Receiver {
	raw, _ := grpc.ServerTransportStreamFromContext(stream.Context()).(rawStream)
	return &Receiver{stream: stream, raw: raw}
}

// Receive is RecvMsg. It calls admit, which may wait, with the length of the next message in bytes
// before it takes that in; an error of admit is returned and ends the stream's use.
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
		return dfserr.Errorf(dfserr.ErrInvalid, "message of %d bytes, format %d: at most %d are taken, and none that are compressed", n, r.header[0], MaxMessage)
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
