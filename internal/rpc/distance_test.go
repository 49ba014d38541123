package rpc_test

import (
	"testing"

	"dfs/internal/bubble"
	"dfs/internal/rpc"
	"dfs/internal/rpc/memnet"
	dfsv1 "dfs/proto/dfs/v1"
)

// A server whose distance the kernel cannot tell does not count as near.
func TestUnknownDistance(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		m := memnet.New()
		addr, stop := serve(t, m.Host("cs"), ":0", &chunkService{})
		defer stop()
		p := rpc.NewPool(m.Host("client"), rpc.PoolOptions{})
		defer p.Close()
		before := p.AllNear()
		if _, err := chunkClient(t, p, addr).Stat(t.Context(), &dfsv1.ChunkStatRequest{}); err != nil || !before || p.AllNear() {
			t.Errorf("all near: %v before the call and %v after it; error %v", before, p.AllNear(), err)
		}
	})
}
