package rpc_test

import (
	"errors"
	"sync/atomic"
	"testing"

	"google.golang.org/grpc/health/grpc_health_v1"

	"dfs/internal/rpc"
)

// TestHealth: a server reports its health, and notifies watchers of changes.
func TestHealth(t *testing.T) {
	s := rpc.NewServer(rpc.ServerOptions{})
	var broken atomic.Bool
	rpc.RegisterHealth(s, func() error {
		if broken.Load() {
			return errors.New("broken")
		}
		return nil
	})
	lis, err := rpc.TCP().Listen(t.Context(), "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	done := make(chan error, 1)
	go func() { done <- s.Serve(lis) }()
	defer func() {
		s.Stop()
		<-done
	}()
	pool := rpc.NewPool(nil, rpc.PoolOptions{})
	defer pool.Close()
	cc, err := pool.Get(lis.Addr().String())
	if err != nil {
		t.Fatal(err)
	}
	c := grpc_health_v1.NewHealthClient(cc)
	watch, err := c.Watch(t.Context(), &grpc_health_v1.HealthCheckRequest{})
	if err != nil {
		t.Fatal(err)
	}
	for _, want := range []grpc_health_v1.HealthCheckResponse_ServingStatus{grpc_health_v1.HealthCheckResponse_SERVING, grpc_health_v1.HealthCheckResponse_NOT_SERVING} {
		broken.Store(want != grpc_health_v1.HealthCheckResponse_SERVING)
		if r, err := c.Check(t.Context(), &grpc_health_v1.HealthCheckRequest{Service: "dfs"}); err != nil || r.GetStatus() != want {
			t.Errorf("asked: %v, %v, want %v", r, err, want)
		}
		if r, err := watch.Recv(); err != nil || r.GetStatus() != want {
			t.Errorf("watched: %v, %v, want %v", r, err, want)
		}
	}
}
