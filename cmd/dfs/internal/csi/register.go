package csi

import (
	"context"
	"fmt"
	"sync/atomic"

	"github.com/hashicorp/go-hclog"
	"google.golang.org/grpc"
	"google.golang.org/protobuf/encoding/protowire"
	"google.golang.org/protobuf/types/known/emptypb"
)

// registration answers the kubelet's service pluginregistration.Registration, which the kubelet
// calls on each socket in its directory plugins_registry. Its two messages are encoded by hand, as
// the unknown fields of an empty one, because their generated code comes with Kubernetes' modules.
type registration struct {
	driver, socket string
	log            hclog.Logger
	refusal        atomic.Pointer[error] // the kubelet's latest; nil if it has accepted the driver or not called
}

func (r *registration) register(s *grpc.Server) {
	method := func(name string, answer func(request []byte) []byte) grpc.MethodDesc {
		return grpc.MethodDesc{MethodName: name, Handler: func(_ any, _ context.Context, decode func(any) error, _ grpc.UnaryServerInterceptor) (any, error) {
			request, reply := &emptypb.Empty{}, &emptypb.Empty{}
			if err := decode(request); err != nil {
				return nil, err
			}
			reply.ProtoReflect().SetUnknown(answer(request.ProtoReflect().GetUnknown()))
			return reply, nil
		}}
	}
	s.RegisterService(&grpc.ServiceDesc{
		ServiceName: "pluginregistration.Registration",
		Methods:     []grpc.MethodDesc{method("GetInfo", r.getInfo), method("NotifyRegistrationStatus", r.notify)},
	}, nil)
}

// getInfo returns a PluginInfo: type, name, endpoint and supported_versions.
func (r *registration) getInfo([]byte) (info []byte) {
	for i, value := range []string{"CSIPlugin", r.driver, r.socket, "1.0.0"} {
		info = protowire.AppendString(protowire.AppendTag(info, protowire.Number(i+1), protowire.BytesType), value)
	}
	return info
}

// notify takes a RegistrationStatus: plugin_registered and error. The kubelet retries by itself.
func (r *registration) notify(status []byte) []byte {
	registered, reason := uint64(0), ""
	for len(status) > 0 { // decoding has checked the format
		number, kind, tagLen := protowire.ConsumeTag(status)
		switch value := status[tagLen:]; {
		case number == 1 && kind == protowire.VarintType:
			registered, _ = protowire.ConsumeVarint(value)
		case number == 2 && kind == protowire.BytesType:
			reason, _ = protowire.ConsumeString(value)
		}
		status = status[tagLen+protowire.ConsumeFieldValue(number, kind, status[tagLen:]):]
	}
	if registered != 0 {
		r.refusal.Store(nil)
		r.log.Info("registered with the kubelet")
		return nil
	}
	r.refusal.Store(new(fmt.Errorf("the kubelet has refused the driver: %s", reason)))
	r.log.Error("the kubelet has refused the driver", "error", reason)
	return nil
}

func (r *registration) check() error {
	if err := r.refusal.Load(); err != nil {
		return *err
	}
	return nil
}
