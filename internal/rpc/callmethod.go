package rpc

import (
	"context"

	"google.golang.org/grpc"
	"google.golang.org/grpc/metadata"
	"google.golang.org/protobuf/proto"

	"dfs/internal/dfserr"
)

// This file adapts gRPC's generated handlers to the call stream.

// callMethod answers an encoded request with an encoded reply.
type callMethod func(ctx context.Context, request []byte) ([]byte, error)

func unknownMethod(method string) callMethod {
	return func(context.Context, []byte) ([]byte, error) {
		return nil, dfserr.Errorf(dfserr.ErrUnsupported, "method %q", method)
	}
}

func decodeRequest(request []byte, m any) error {
	if err := proto.Unmarshal(request, m.(proto.Message)); err != nil {
		return dfserr.Errorf(dfserr.ErrInvalid, "request: %v", err)
	}
	return nil
}

// unaryCall returns the callMethod of a unary method.
func (e serverEdge) unaryCall(impl any, handle grpc.MethodHandler) callMethod {
	intercept := e.unary
	return func(ctx context.Context, request []byte) ([]byte, error) {
		reply, err := handle(impl, ctx, func(m any) error { return decodeRequest(request, m) }, intercept)
		if err != nil {
			return nil, err
		}
		return proto.Marshal(reply.(proto.Message))
	}
}

// streamCall returns the callMethod of a server-streaming method that sends one message.
func (e serverEdge) streamCall(impl any, method string, handle grpc.StreamHandler) callMethod {
	info := &grpc.StreamServerInfo{FullMethod: method, IsServerStream: true}
	return func(ctx context.Context, request []byte) ([]byte, error) {
		s := &oneReply{ctx: ctx, request: request}
		err := e.stream(impl, s, info, handle)
		return s.reply, err
	}
}

// oneReply is the grpc.ServerStream of such a call. The call stream carries no metadata.
type oneReply struct {
	ctx            context.Context
	request, reply []byte
	sent           bool
}

func (s *oneReply) Context() context.Context     { return s.ctx }
func (s *oneReply) SetHeader(metadata.MD) error  { return nil }
func (s *oneReply) SendHeader(metadata.MD) error { return nil }
func (s *oneReply) SetTrailer(metadata.MD)       {}
func (s *oneReply) RecvMsg(m any) error          { return decodeRequest(s.request, m) }

func (s *oneReply) SendMsg(m any) error {
	if s.sent {
		return dfserr.Errorf(dfserr.ErrTooBig, "the reply has several messages, and the call stream carries only one")
	}
	data, err := Codec().Marshal(m)
	s.reply, s.sent = data.Materialize(), true
	data.Free()
	return err
}
