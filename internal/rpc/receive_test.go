package rpc_test

import (
	"bytes"
	"errors"
	"io"
	"testing"

	"google.golang.org/grpc"
	"google.golang.org/grpc/mem"

	"dfs/internal/bubble"
	"dfs/internal/rpc"
	"dfs/internal/rpc/memnet"
	dfsv1 "dfs/proto/dfs/v1"
)

// receiverService takes frames as a Receiver gives them.
type receiverService struct {
	dfsv1.UnimplementedChunkServer
	admit func(f *rpc.Frame, n int) error
	took  func(f *rpc.Frame)
	ended error // why Write has returned; read it after the server has stopped
}

func (s *receiverService) Write(stream grpc.BidiStreamingServer[dfsv1.WriteFrame, dfsv1.WriteAck]) error {
	r := rpc.NewReceiver(stream)
	for {
		f := rpc.Frame{Header: &dfsv1.WriteHeader{}}
		if s.ended = r.Receive(&f, func(n int) error { return s.admit(&f, n) }); s.ended != nil {
			if errors.Is(s.ended, io.EOF) {
				return nil
			}
			return s.ended
		}
		s.took(&f)
		f.Free()
	}
}

// TestReceiverAsksFirst: a frame is admitted by its wire length before it is read, and arrives
// intact. This relies on a type that gRPC does not document.
func TestReceiverAsksFirst(t *testing.T) {
	full := errors.New("full")
	for _, tt := range []struct {
		name   string
		length int
		want   error
	}{
		{"empty", 0, io.EOF},
		{"small", 10, io.EOF},
		{"larger than a window", 3 << 20, io.EOF},
		{"refused", 1000, full},
	} {
		t.Run(tt.name, func(t *testing.T) {
			bubble.Test(t, func(t *testing.T) {
				data := bytes.Repeat([]byte{1, 2, 3, 4, 5}, tt.length/5+1)[:tt.length]
				admitted, frames := 0, 0
				svc := &receiverService{
					admit: func(f *rpc.Frame, n int) error {
						if f.Data != nil || n <= tt.length {
							t.Errorf("asked about %d bytes, for a payload of %d, when %d were here", n, tt.length, f.Len())
						}
						admitted++
						if errors.Is(tt.want, full) {
							return full
						}
						return nil
					},
					took: func(f *rpc.Frame) {
						frames++
						if f.Header.(*dfsv1.WriteHeader).GetTag() != 7 || !bytes.Equal(f.Bytes(), data) {
							t.Errorf("received %v with %d bytes", f.Header, f.Len())
						}
					},
				}
				m := memnet.New()
				addr, stop := serve(t, m.Host("cs"), "cs:7", svc)
				p := rpc.NewPool(m.Host("client"), rpc.PoolOptions{})
				stream, err := chunkClient(t, p, addr).Write(t.Context())
				if err != nil {
					t.Fatal(err)
				}
				for range 3 {
					_ = stream.SendMsg(&rpc.Frame{Header: &dfsv1.WriteHeader{Tag: 7}, Data: mem.BufferSlice{mem.SliceBuffer(data)}})
				}
				_ = stream.CloseSend()
				if _, err := stream.Recv(); err == nil {
					t.Error("an answer")
				}
				p.Close()
				stop()
				switch {
				case !errors.Is(svc.ended, tt.want):
					t.Errorf("ended by %v", svc.ended)
				case errors.Is(tt.want, io.EOF) && (admitted != 3 || frames != 3):
					t.Errorf("%d frames admitted, %d received", admitted, frames)
				case !errors.Is(tt.want, io.EOF) && frames != 0:
					t.Errorf("%d frames received", frames)
				}
			})
		})
	}
}
