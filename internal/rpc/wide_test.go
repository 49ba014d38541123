package rpc_test

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/mem"

	"dfs/internal/bubble"
	"dfs/internal/dfs"
	"dfs/internal/rpc"
	"dfs/internal/rpc/memnet"
	dfsv1 "dfs/proto/dfs/v1"
)

// deafService sends its header, and reads nothing.
type deafService struct {
	dfsv1.UnimplementedChunkServer
	wide chan bool // receives IsWide of each call
}

func (s deafService) Write(stream grpc.BidiStreamingServer[dfsv1.WriteFrame, dfsv1.WriteAck]) error {
	s.wide <- rpc.IsWide(stream)
	err := rpc.OfferBatching(stream)
	<-stream.Context().Done()
	return err
}

// TestWideConnections: a server gives a large window to the first few clients that ask for it, and
// serves all others with its usual window. An unused wide connection goes to the next client.
func TestWideConnections(t *testing.T) {
	for name, method := range map[string]string{"offered": dfsv1.Chunk_Write_FullMethodName, "not offered": ""} {
		t.Run(name, func(t *testing.T) {
			bubble.Test(t, func(t *testing.T) {
				const addr = "cs:7"
				m, svc := memnet.New(), deafService{wide: make(chan bool, 1)}
				l, err := m.Host("cs").Listen(t.Context(), addr)
				if err != nil {
					t.Fatal(err)
				}
				s := rpc.NewServer(rpc.ServerOptions{StreamWindow: 256 * dfs.KiB, WideMethod: method})
				dfsv1.RegisterChunkServer(s, svc)
				go func() { _ = s.Serve(l) }()
				defer s.Stop()

				frame := &rpc.Frame{Header: &dfsv1.WriteHeader{}, Data: mem.BufferSlice{make(mem.SliceBuffer, dfs.MiB)}}
				call := func(get func(*rpc.Pool, string, dfs.ServerID) (*grpc.ClientConn, error), want bool) (end func()) {
					t.Helper()
					p := rpc.NewPool(m.Host("client"), rpc.PoolOptions{})
					t.Cleanup(p.Close)
					cc, err := get(p, addr, 0)
					if err != nil {
						t.Fatal(err)
					}
					ctx, cancel := context.WithCancel(t.Context())
					stream, err := dfsv1.NewChunkClient(cc).Write(ctx)
					if err == nil {
						err = stream.SendMsg(frame)
					}
					if err != nil {
						t.Fatal(err)
					}
					synctest.Wait()
					sent := p.Traffic(addr, 0).Sent
					if served, told := <-svc.wide, rpc.GrantedWide(stream); served != want || told != want || sent > dfs.MiB != want {
						t.Errorf("wide is %v for the server and %v for the client, which sent %d bytes; want %v", served, told, sent, want)
					}
					return cancel
				}
				call((*rpc.Pool).GetServer, false)
				var end func()
				for range rpc.WideConns {
					end = call((*rpc.Pool).GetWide, method != "")
				}
				call((*rpc.Pool).GetWide, false)
				end()
				time.Sleep(5 * time.Second)
				call((*rpc.Pool).GetWide, method != "")
				call((*rpc.Pool).GetWide, false)
			})
		})
	}
}
