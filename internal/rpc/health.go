package rpc

import (
	"context"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/health/grpc_health_v1"

	"dfs/internal/dfserr"
)

// healthPollEvery is how often a Watch looks whether something has changed.
const healthPollEvery = time.Second

// RegisterHealth has s answer the gRPC health protocol, as load balancers and container platforms
// ask it: working returns nil while the server does its work. The name of the service asked about
// does not matter.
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

// Check says whether the server works.
func (h health) Check(context.Context, *grpc_health_v1.HealthCheckRequest) (*grpc_health_v1.HealthCheckResponse, error) {
	return &grpc_health_v1.HealthCheckResponse{Status: h.status()}, nil
}

// Watch says so now, and whenever it changes.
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
