package csi

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"net"
	"os"
	"path"
	"path/filepath"
	"time"

	spec "github.com/container-storage-interface/spec/lib/go/csi"
	"github.com/hashicorp/go-hclog"
	"google.golang.org/grpc"
	"google.golang.org/protobuf/types/known/wrapperspb"
)

// identity serves CSI's identity service, which is the same for the controller and the plug-in.
type identity struct {
	spec.UnimplementedIdentityServer
	name, version string
}

func (i identity) GetPluginInfo(context.Context, *spec.GetPluginInfoRequest) (*spec.GetPluginInfoResponse, error) {
	return &spec.GetPluginInfoResponse{Name: i.name, VendorVersion: i.version}, nil
}

func (identity) GetPluginCapabilities(context.Context, *spec.GetPluginCapabilitiesRequest) (*spec.GetPluginCapabilitiesResponse, error) {
	return &spec.GetPluginCapabilitiesResponse{Capabilities: []*spec.PluginCapability{
		{Type: &spec.PluginCapability_Service_{Service: &spec.PluginCapability_Service{Type: spec.PluginCapability_Service_CONTROLLER_SERVICE}}},
		{Type: &spec.PluginCapability_VolumeExpansion_{VolumeExpansion: &spec.PluginCapability_VolumeExpansion{Type: spec.PluginCapability_VolumeExpansion_ONLINE}}},
	}}, nil
}

// Probe always succeeds. The sidecars make no other call until it does, so a claim would get no
// event that says what is wrong.
func (identity) Probe(context.Context, *spec.ProbeRequest) (*spec.ProbeResponse, error) {
	return &spec.ProbeResponse{Ready: wrapperspb.Bool(true)}, nil
}

// intercept logs failures, and ends a call shortly before its caller gives up, so that the user
// sees the driver's explanation. It never logs a request, which may have secrets.
func intercept(log hclog.Logger) grpc.UnaryServerInterceptor {
	return func(ctx context.Context, request any, info *grpc.UnaryServerInfo, handle grpc.UnaryHandler) (any, error) {
		if deadline, ok := ctx.Deadline(); ok {
			var cancel context.CancelFunc
			ctx, cancel = context.WithTimeout(ctx, time.Until(deadline)/10*9)
			defer cancel()
		}
		reply, err := handle(ctx, request)
		if err != nil {
			log.Warn("call failed", "method", path.Base(info.FullMethod), "error", err)
		} else {
			log.Debug("call succeeded", "method", path.Base(info.FullMethod))
		}
		return reply, err
	}
}

// serveSocket serves gRPC on a Unix socket until stop is called, which waits for the running calls.
// It replaces a socket that a killed process has left. An error that ends the server goes to
// failed.
func serveSocket(ctx context.Context, socket string, log hclog.Logger, failed func(error), register func(*grpc.Server)) (stop func(), err error) {
	if err := os.MkdirAll(filepath.Dir(socket), 0o750); err != nil {
		return nil, err
	}
	if info, err := os.Lstat(socket); err == nil && info.Mode().Type() == fs.ModeSocket {
		_ = os.Remove(socket) // otherwise listening fails
	}
	l, err := (&net.ListenConfig{}).Listen(ctx, "unix", socket)
	if err != nil {
		return nil, err
	}
	if err := os.Chmod(socket, 0o660); err != nil {
		return nil, errors.Join(err, l.Close())
	}
	s := grpc.NewServer(grpc.UnaryInterceptor(intercept(log)), grpc.WaitForHandlers(true))
	register(s)
	done := make(chan struct{})
	go func() {
		defer close(done)
		if err := s.Serve(l); err != nil && !errors.Is(err, grpc.ErrServerStopped) {
			failed(fmt.Errorf("%s: %w", socket, err))
		}
	}()
	return func() {
		s.Stop()
		<-done
	}, nil
}
