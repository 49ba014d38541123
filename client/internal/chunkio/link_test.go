package chunkio

import (
	"testing"
	"time"

	"dfs/internal/rpc"
)

// One slow exchange on a busy machine made a near server distant for good, so it got no pieces.
func TestSlowExchangeWithNearServer(t *testing.T) {
	pool := rpc.NewPool(nil, rpc.PoolOptions{}) // it has met no distant server
	defer pool.Close()
	x := New(Config{Pool: pool})
	defer x.Close()
	if got := x.roundTripOf(5 * time.Millisecond); got >= rpc.LongRoundTrip {
		t.Errorf("the round trip counts as %v, want less than %v", got, rpc.LongRoundTrip)
	}
}
