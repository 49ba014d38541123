package chunkio

import (
	"context"
	"errors"
	"sync"
	"testing"
	"testing/synctest"

	"dfs/internal/bubble"
	"dfs/internal/dfs"
	"dfs/internal/dfserr"
	"dfs/internal/rpc"
	"dfs/internal/rpc/memnet"
	dfsv1 "dfs/proto/dfs/v1"
)

// planServer answers ReadPlan for a chunk of zeros; each answer waits for a token.
type planServer struct {
	dfsv1.UnimplementedChunkServer
	length  int64
	longest int64 // plan; 0: as asked
	answer  chan error

	mu    sync.Mutex
	asked []*dfsv1.ReadPlanRequest // guarded by mu
}

func (s *planServer) ReadPlan(ctx context.Context, req *dfsv1.ReadPlanRequest) (*dfsv1.ReadPlanReply, error) {
	s.mu.Lock()
	s.asked = append(s.asked, req)
	s.mu.Unlock()
	select {
	case err := <-s.answer:
		if err != nil {
			return nil, err
		}
	case <-ctx.Done():
		return nil, ctx.Err()
	}
	n := max(0, min(req.GetLength(), s.length-req.GetOffset()))
	if s.longest > 0 {
		n = min(n, s.longest)
	}
	return &dfsv1.ReadPlanReply{Length: n, ChunkLength: s.length}, nil
}

// withPlans runs f in a bubble with an IO and a server.
func withPlans(t *testing.T, f func(x *IO, s *planServer, get func(off, n int64) chan error)) {
	t.Helper()
	bubble.Test(t, func(t *testing.T) {
		network := memnet.New()
		s := &planServer{length: 64 * dfs.MiB, answer: make(chan error, 64)}
		l, err := network.Host("cs").Listen(t.Context(), "cs:1")
		if err != nil {
			t.Fatal(err)
		}
		g := rpc.NewServer(rpc.ServerOptions{})
		dfsv1.RegisterChunkServer(g, s)
		rpc.RegisterCalls(g, rpc.ServerOptions{}, rpc.CallService{Desc: &dfsv1.Chunk_ServiceDesc, Impl: s})
		go func() { _ = g.Serve(l) }()
		pool := rpc.NewPool(network.Host("client"), rpc.PoolOptions{})
		x := New(Config{Pool: pool, Local: true})
		defer func() {
			x.Close()
			pool.Close()
			g.Stop()
		}()
		loc := &Location{Chunk: 1, Version: 2, ChunkSize: 64 * dfs.MiB}
		f(x, s, func(off, n int64) chan error {
			done := make(chan error, 1)
			go func() {
				p, err := x.planner.get(context.Background(), loc, Replica{Server: 7, Addr: "cs:1", Alive: true}, x.server(7), off, n)
				if err == nil && (p.off > off || p.off+p.len <= off && p.off+p.len < p.chunkLength) {
					err = errors.New("the plan does not cover the read")
				}
				done <- err
			}()
			synctest.Wait()
			return done
		})
		x.planner.mu.Lock()
		defer x.planner.mu.Unlock()
		if n := len(x.planner.m); n != 0 {
			t.Errorf("%d replicas are remembered", n)
		}
	})
}

func (s *planServer) wantAsked(t *testing.T, want ...[2]int64) {
	t.Helper()
	synctest.Wait()
	s.mu.Lock()
	defer s.mu.Unlock()
	if len(s.asked) != len(want) {
		t.Fatalf("%d plans were asked for, want %v", len(s.asked), want)
	}
	for i, r := range s.asked {
		if r.GetOffset() != want[i][0] || r.GetLength() != want[i][1] {
			t.Fatalf("plan %d was for %d at %d, want %v", i, r.GetLength(), r.GetOffset(), want[i])
		}
	}
}

// TestPlansAreShared: reads that arrive while a plan is in flight share the next one, which covers
// them all.
func TestPlansAreShared(t *testing.T) {
	withPlans(t, func(_ *IO, s *planServer, get func(off, n int64) chan error) {
		const k = dfs.KiB
		reads := []chan error{get(0, 128*k), get(256*k, 128*k), get(128*k, 128*k), get(900*k, 64*k)}
		far := get(30*dfs.MiB, 128*k) // does not fit into one plan with the others
		s.wantAsked(t, [2]int64{0, 128 * k}, [2]int64{30 * dfs.MiB, 128 * k})
		s.answer <- nil
		s.answer <- nil
		s.wantAsked(t, [2]int64{0, 128 * k}, [2]int64{30 * dfs.MiB, 128 * k}, [2]int64{128 * k, 836 * k})
		reads = append(reads, get(512*k, 128*k)) // came later: waits for another, though that one would cover it
		s.answer <- nil
		s.wantAsked(t, [2]int64{0, 128 * k}, [2]int64{30 * dfs.MiB, 128 * k}, [2]int64{128 * k, 836 * k}, [2]int64{512 * k, 128 * k})
		s.answer <- nil
		for _, done := range append(reads, far) {
			if err := <-done; err != nil {
				t.Error(err)
			}
		}
	})
}

// TestSharedPlanFails: all waiting reads share a failure, and the next read asks again.
func TestSharedPlanFails(t *testing.T) {
	withPlans(t, func(_ *IO, s *planServer, get func(off, n int64) chan error) {
		first, second, third := get(0, 1), get(10, 1), get(20, 1)
		s.answer <- nil
		s.answer <- dfserr.Errorf(dfserr.ErrStaleVersion, "chunk")
		if err := <-first; err != nil {
			t.Error(err)
		}
		for _, done := range []chan error{second, third} {
			if err := <-done; !errors.Is(err, dfserr.ErrStaleVersion) {
				t.Errorf("a read whose plan failed: %v", err)
			}
		}
		s.answer <- nil
		if err := <-get(10, 1); err != nil {
			t.Error(err)
		}
	})
}

// TestSharedPlanTooShort: a read that the shared plan does not reach gets its own, unless it lies
// beyond the chunk's end.
func TestSharedPlanTooShort(t *testing.T) {
	withPlans(t, func(_ *IO, s *planServer, get func(off, n int64) chan error) {
		s.longest, s.length = 50, 1000
		reads := []chan error{get(0, 10), get(20, 10), get(100, 10), get(2000, 10)}
		for range 4 { // the first, the common one, and one each for the last two, for which that is too short
			s.answer <- nil
		}
		for i, done := range reads {
			if err := <-done; err != nil {
				t.Errorf("read %d: %v", i, err)
			}
		}
		if r := s.asked[2]; len(s.asked) == 4 && r.GetOffset() != 100 { // the last two are in either order
			s.asked[2], s.asked[3] = s.asked[3], r
		}
		s.wantAsked(t, [2]int64{0, 10}, [2]int64{20, 1990}, [2]int64{100, 10}, [2]int64{2000, 10})
	})
}
