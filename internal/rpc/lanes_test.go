package rpc_test

import (
	"runtime"
	"testing"
	"time"

	"dfs/internal/bubble"
	"dfs/internal/rpc"
	"dfs/internal/rpc/memnet"
	dfsv1 "dfs/proto/dfs/v1"
)

// GetUp ends the backoff of every lane, and Traffic counts them all.
func TestLanesAfterRestart(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		const lanes = 3
		m := memnet.New()
		p := rpc.NewPool(m.Host("client"), rpc.PoolOptions{Conns: lanes})
		defer p.Close()
		stat := func() error {
			cc, err := p.Get("cs:7")
			if err == nil {
				_, err = dfsv1.NewChunkClient(cc).Stat(t.Context(), &dfsv1.ChunkStatRequest{})
			}
			return err
		}
		for range lanes {
			if err := stat(); !rpc.IsRefused(err) {
				t.Fatalf("nobody listens: %v", err)
			}
		}
		time.Sleep(5 * time.Second)
		_, stop := serve(t, m.Host("cs"), "cs:7", &chunkService{})
		defer stop()
		if _, err := p.GetUp(t.Context(), "cs:7", 0); err != nil {
			t.Fatal(err)
		}
		for range lanes {
			if err := stat(); err != nil {
				t.Errorf("the server is up: %v", err)
			}
		}
		time.Sleep(time.Second)
		var sum int64
		for lane := range rpc.Lane(lanes) {
			sum += p.LaneTraffic("cs:7", 0, lane).Received
		}
		if all := p.Traffic("cs:7", 0).Received; all == 0 || all != sum {
			t.Errorf("%d bytes were received in all, and %d on the lanes", all, sum)
		}
	})
}

func TestDefaultLanes(t *testing.T) {
	defer runtime.GOMAXPROCS(runtime.GOMAXPROCS(0))
	for cpus, want := range map[int]int{1: 1, 3: 1, 4: 2, 8: 4, 32: 4} {
		if runtime.GOMAXPROCS(cpus); rpc.DefaultLanes() != want {
			t.Errorf("%d CPUs get %d connections, want %d", cpus, rpc.DefaultLanes(), want)
		}
	}
}
