package chunkserver

import (
	"context"
	"errors"
	"fmt"
	"runtime"
	"sync"
	"testing"
	"time"

	"dfs/internal/bubble"
	"dfs/internal/dfs"
	"dfs/internal/rpc"
	"dfs/internal/suite"
	dfsv1 "dfs/proto/dfs/v1"
)

func TestReadSlots(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		var s readSlots
		take := func(host string, n int64, wait time.Duration) (release func()) {
			t.Helper()
			began := time.Now()
			release, err := s.acquire(t.Context(), flow{source: source{host: host}}, n)
			if took := time.Since(began); err != nil || took != wait {
				t.Fatalf("%s has waited for %v, want %v: %v", host, took, wait, err)
			}
			return release
		}
		for range sharedSlots * 2 / 3 {
			take("alone", dfs.FrameSize, 0)
		}
		for i := range sharedSlots {
			take(fmt.Sprint("frozen", i), dfs.FrameSize, 0)
		}
		first := take("new", dfs.FrameSize, 0)
		take("new", largeRead, 0)
		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		if _, err := s.acquire(ctx, flow{source: source{host: "new"}}, dfs.FrameSize); !errors.Is(err, context.DeadlineExceeded) {
			t.Fatalf("a second read without a free slot: %v", err)
		}
		time.AfterFunc(time.Second, first)
		late := take("new", dfs.FrameSize, time.Second)
		first()
		take("alone", dfs.FrameSize, slotExpiry-2*time.Second)
		time.Sleep(2 * slotExpiry)
		late()
		s.mu.Lock()
		defer s.mu.Unlock()
		if s.used != 0 || len(s.flows) != 0 {
			t.Errorf("%d slots of %d flows remain", s.used, len(s.flows))
		}
	})
}

// liveHeap returns the bytes of reachable objects.
func liveHeap() int64 {
	runtime.GC()
	runtime.GC() // the second one empties the pools
	var m runtime.MemStats
	runtime.ReadMemStats(&m)
	return int64(m.HeapAlloc)
}

// The server buffered the whole window of each scan while its link was busy. The heap here includes
// the clients and the network.
func TestMemoryOfManyScans(t *testing.T) {
	suite.Long(t)
	suite.NoRace(t)
	const scans, window, link = 200, 4, 1_250_000_000
	for clients, mostMiB := range map[int]int64{1: 80, 20: 128, scans: 400} {
		inBubble(t, 1, nil, func(w *world) {
			nd := w.nodes[0]
			v := w.master.configure(testChunk, nil, nd).GetVersion()
			w.retry(window*dfs.FrameSize-1, text(1, 1), 9, 1)
			w.net.SetRate(nd.host, link)
			ctx, cancel := context.WithCancel(w.ctx)
			var readers sync.WaitGroup
			before := liveHeap()
			for i := range clients {
				pool := rpc.NewPool(w.net.Host(fmt.Sprint("reader", i)), rpc.PoolOptions{NoJitter: true})
				defer pool.Close()
				conn, err := pool.Get(nd.srv().Addr())
				if err != nil {
					t.Error(err)
					break
				}
				for j := range int64(scans / clients * window) {
					readers.Go(func() {
						req := &dfsv1.ReadRequest{Chunk: testChunk, Version: v, Offset: j % window * dfs.FrameSize, Length: dfs.FrameSize}
						f := rpc.Frame{Header: new(dfsv1.ReadHeader)}
						defer f.Free()
						if err := conn.Invoke(ctx, dfsv1.Chunk_Read_FullMethodName, req, &f); err != nil && ctx.Err() == nil {
							t.Error(err)
						}
					})
				}
			}
			time.Sleep(10 * time.Millisecond)
			grown := (liveHeap() - before) / dfs.MiB
			if t.Logf("%d clients: the heap has grown by %d MiB", clients, grown); grown < sharedSlots/2 || grown > mostMiB {
				t.Errorf("want %d to %d MiB", sharedSlots/2, mostMiB)
			}
			cancel()
			readers.Wait()
		})
	}
}

// A read frees its slot at once, however it ends.
func TestReadsFreeTheirSlots(t *testing.T) {
	inBubble(t, 1, nil, func(w *world) {
		nd := w.nodes[0]
		v := w.master.configure(testChunk, nil, nd).GetVersion()
		w.retry(dfs.FrameSize, text(1, 1), 9, 1)
		for _, version := range []uint64{v, v + 1} {
			if _, _, err := w.read(nd, version, 0, 2*dfs.FrameSize); (err == nil) != (version == v) {
				t.Errorf("a read of version %d: %v", version, err)
			}
		}
		s := &nd.srv().readSlots
		s.mu.Lock()
		defer s.mu.Unlock()
		if s.used != 0 {
			t.Errorf("%d slots remain after a whole frame, a short one and an error", s.used)
		}
	})
}
