package client_test

import (
	"context"
	"testing"
	"time"

	"dfs/client"
	"dfs/internal/auth"
	"dfs/internal/dfs"
	"dfs/internal/join"
	"dfs/internal/rpc"
	dfsv1 "dfs/proto/dfs/v1"
)

// renewer is a master that only answers calls and renews certificates.
type renewer struct {
	dfsv1.UnimplementedMasterServer
	dfsv1.UnimplementedMembersServer
	ca    *auth.CA
	guard *auth.Guard
}

func (renewer) StatFs(context.Context, *dfsv1.StatFsRequest) (*dfsv1.StatFsReply, error) {
	return &dfsv1.StatFsReply{Level: dfs.LevelFloor}, nil
}

func (s renewer) Renew(ctx context.Context, r *dfsv1.RenewRequest) (*dfsv1.JoinReply, error) {
	who, err := s.guard.Renews(rpc.Caller(ctx))
	if err != nil {
		return nil, err
	}
	cert, err := s.ca.Issue(who, r.GetPublicKey(), time.Now(), time.Hour)
	return &dfsv1.JoinReply{Certificate: cert, Ca: s.ca.Certificate()}, err
}

// TestDialAfterALongTime: a program renews its expired certificate before a master can refuse it.
func TestDialAfterALongTime(t *testing.T) {
	must := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	ca, err := auth.NewCA(1, time.Now())
	must(err)
	member := func(role auth.Role, made time.Time) *auth.Holder {
		h, err := ca.Admit(auth.Identity{Cluster: 1, Role: role, ID: "x", Admission: 1}, made, time.Hour)
		must(err)
		return h
	}
	own := member(auth.Master, time.Now())
	m := renewer{ca: ca, guard: auth.NewGuard(own, false)}
	options := rpc.ServerOptions{TLS: own.Server(), Guard: m.guard}
	s := rpc.NewServer(options)
	dfsv1.RegisterMembersServer(s, m)
	rpc.RegisterCalls(s, options, rpc.CallService{Desc: &dfsv1.Master_ServiceDesc, Impl: m})
	lis, err := rpc.TCP().Listen(t.Context(), "127.0.0.1:0")
	must(err)
	done := make(chan error, 1)
	go func() { done <- s.Serve(lis) }()
	defer func() {
		s.Stop()
		<-done
	}()
	dir, old := t.TempDir(), &join.Membership{Masters: []string{lis.Addr().String()}, Holder: member(auth.Client, time.Now().Add(-9*time.Hour))}
	must(old.Save(join.FileIn(dir, old)))
	c, err := client.Dial(t.Context(), client.Config{Masters: old.Masters, LoginDir: dir})
	must(err)
	must(c.Close())
}
