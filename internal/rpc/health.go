package rpc

import (
	"context"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/health/grpc_health_v1"

	"dfs/internal/dfserr"
)

// healthPollEvery is how often Watch checks for a change of status.
const healthPollEvery = time.Second

// RegisterHealth makes s serve the gRPC health protocol, which load balancers and container
// platforms use. working returns nil while the server is healthy. The service name in a request is
// ignored.
func RegisterHealth(s grpc.ServiceRegistrar, working func() error) {
	grpc_health_v1.RegisterHealthServer(s, health{working: working})
}

type health struct {
	grpc_health_v1.UnimplementedHealthServer
	working func() error
}

func (h health) status() grpc_health_v1.HealthCheckResponse_ServingStatus {
	if h.working() != nil {
		return grpc_health_v1.HealthCheckResponse_NOT_SERVING
	}
	return grpc_health_v1.HealthCheckResponse_SERVING
}

// Check returns the current status.
func (h health) Check(context.Context, *grpc_health_v1.HealthCheckRequest) (*grpc_health_v1.HealthCheckResponse, error) {
	return &grpc_health_v1.HealthCheckResponse{Status: h.status()}, nil
}

// Watch sends the current status, and then each change.
func (h health) Watch(_ *grpc_health_v1.HealthCheckRequest, stream grpc.ServerStreamingServer[grpc_health_v1.HealthCheckResponse]) error {
	tick := time.NewTicker(healthPollEvery)
	defer tick.Stop()
	last := grpc_health_v1.HealthCheckResponse_UNKNOWN
	for {
		if now := h.status(); now != last {
			if err := stream.Send(&grpc_health_v1.HealthCheckResponse{Status: now}); err != nil {
				return err
			}
			last = now
		}
		select {
		case <-tick.C:
		case <-stream.Context().Done():
			return dfserr.Errorf(stream.Context().Err(), "watch the health of a server")
		}
	}
}
