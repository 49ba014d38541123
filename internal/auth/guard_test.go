package auth_test

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"google.golang.org/grpc"

	"dfs/internal/auth"
	"dfs/internal/bubble"
	"dfs/internal/dfs"
	"dfs/internal/dfserr"
	"dfs/internal/rpc"
	"dfs/internal/rpc/memnet"
	"dfs/internal/suite"
	dfsv1 "dfs/proto/dfs/v1"
)

// master and chunkserver answer that a call has come through.
type (
	master struct {
		dfsv1.UnimplementedMasterServer
	}
	chunks struct{ dfsv1.UnimplementedChunkServer }
)

func (master) StatFs(ctx context.Context, _ *dfsv1.StatFsRequest) (*dfsv1.StatFsReply, error) {
	v := rpc.Caller(ctx).(*auth.Peer)
	return nil, dfserr.Errorf(dfserr.ErrExist, "%v %v", v.Identity, v.Plain)
}

func (master) KeepAlive(stream grpc.BidiStreamingServer[dfsv1.KeepAliveRequest, dfsv1.KeepAliveReply]) error {
	for {
		if _, err := stream.Recv(); err != nil {
			return err
		}
		if err := stream.Send(&dfsv1.KeepAliveReply{}); err != nil {
			return err
		}
	}
}

var authority = func() *auth.CA {
	ca, err := auth.NewCA(1, time.Now())
	if err != nil {
		panic(err)
	}
	return ca
}()

func member(t *testing.T, ca *auth.CA, role auth.Role, name string, made time.Time) *auth.Holder {
	t.Helper()
	h, err := ca.Admit(auth.Identity{Cluster: 1, Role: role, ID: name, Admission: 1}, made, time.Hour)
	if err != nil {
		t.Fatal(err)
	}
	return h
}

// serve starts a server with both services, which presents the certificate of who and authorizes
// calls by the table.
func serve(t *testing.T, who *auth.Holder, plain bool) string {
	t.Helper()
	guard := auth.NewGuard(who, plain)
	options := rpc.ServerOptions{TLS: who.Server(), Guard: guard}
	s := rpc.NewServer(options)
	dfsv1.RegisterMasterServer(s, master{})
	dfsv1.RegisterClusterServer(s, dfsv1.UnimplementedClusterServer{})
	dfsv1.RegisterMembersServer(s, dfsv1.UnimplementedMembersServer{})
	dfsv1.RegisterChunkServer(s, chunks{})
	rpc.RegisterCalls(s, options, rpc.CallService{Desc: &dfsv1.Master_ServiceDesc, Impl: master{}})
	if err := guard.Covers(s.GetServiceInfo()); err != nil {
		t.Fatal(err)
	}
	return listen(t, s)
}

func listen(t *testing.T, s *rpc.Server) string {
	t.Helper()
	lis, err := rpc.TCP().Listen(t.Context(), "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	done := make(chan error, 1)
	go func() { done <- s.Serve(lis) }()
	t.Cleanup(func() {
		s.Stop()
		<-done
	})
	return lis.Addr().String()
}

// call makes a unary call, or starts a stream, to the server at addr.
func call(t *testing.T, tls func(string) *tls.Config, addr, method string) error {
	t.Helper()
	return callServer(t, tls, addr, 0, method)
}

// callServer is call for the chunkserver that has an id.
func callServer(t *testing.T, tls func(string) *tls.Config, addr string, id dfs.ServerID, method string) error {
	t.Helper()
	pool := rpc.NewPool(nil, rpc.PoolOptions{TLS: tls})
	defer pool.Close()
	cc, err := pool.GetServer(addr, id)
	if err != nil {
		t.Fatal(err)
	}
	ctx, cancel := context.WithTimeout(t.Context(), 10*time.Second)
	defer cancel()
	stream, err := cc.NewStream(ctx, &grpc.StreamDesc{ServerStreams: true, ClientStreams: true}, method)
	if err != nil {
		return err
	}
	// A server may reply before it has read the request. The reply has the reason.
	_ = stream.SendMsg(&dfsv1.StatFsRequest{})
	_ = stream.CloseSend()
	return stream.RecvMsg(&dfsv1.StatFsReply{})
}

// TestMethods calls every method of every service in every role, and compares the results with the
// intended table.
func TestMethods(t *testing.T) {
	suite.Long(t)
	addr := serve(t, member(t, authority, auth.Master, "m1", time.Now()), false)
	s := rpc.NewServer(rpc.ServerOptions{})
	dfsv1.RegisterMasterServer(s, master{})
	dfsv1.RegisterClusterServer(s, dfsv1.UnimplementedClusterServer{})
	dfsv1.RegisterMembersServer(s, dfsv1.UnimplementedMembersServer{})
	dfsv1.RegisterChunkServer(s, chunks{})
	foreign, err := auth.NewCA(1, time.Now())
	if err != nil {
		t.Fatal(err)
	}
	// Every caller trusts the right CA. Only the caller's identity differs.
	calls := map[string]func(string) *tls.Config{"plain": nil, "unknown": func(string) *tls.Config { return auth.Newcomer(authority.KeyHash()) }}
	for name, h := range map[string]*auth.Holder{
		"expired": member(t, authority, auth.Admin, "old", time.Now().Add(-9*time.Hour)), "foreign": member(t, foreign, auth.Admin, "spy", time.Now()),
	} {
		calls[name] = func(string) *tls.Config {
			c := auth.Newcomer(authority.KeyHash())
			c.GetClientCertificate = h.Client(auth.MasterName).GetClientCertificate
			return c
		}
	}
	for _, role := range auth.Roles() {
		calls[string(role)] = member(t, authority, role, "x", time.Now()).Client
	}
	var got strings.Builder
	for _, service := range []string{"dfs.v1.Members", "dfs.v1.Master", "dfs.v1.Cluster", "dfs.v1.Chunk"} {
		methods := s.GetServiceInfo()[service].Methods
		slices.SortFunc(methods, func(a, b grpc.MethodInfo) int { return strings.Compare(a.Name, b.Name) })
		for _, m := range methods {
			var may []string
			for who, tls := range calls {
				switch err := call(t, tls, addr, "/"+service+"/"+m.Name); {
				case err == nil, errors.Is(err, dfserr.ErrUnsupported), errors.Is(err, dfserr.ErrExist): // it has come to the handler
					may = append(may, who)
				case !errors.Is(err, dfserr.ErrNoAccess):
					t.Errorf("%s as %s: %v", m.Name, who, err)
				}
			}
			slices.Sort(may)
			fmt.Fprintf(&got, "%-14s %-14s %s\n", service, m.Name, strings.Join(may, " "))
		}
	}
	if got.String() != table {
		t.Errorf("who may call what is now:\n%s", got.String())
	}
}

const table = `dfs.v1.Members Join           admin chunkserver client expired foreign master monitor unknown
dfs.v1.Members Renew          admin chunkserver client expired foreign master monitor unknown
dfs.v1.Master  Accessed       admin client
dfs.v1.Master  AddChunk       admin client
dfs.v1.Master  AdoptChunks    admin client
dfs.v1.Master  AllowSnapshots admin
dfs.v1.Master  AwaitLock      admin client
dfs.v1.Master  Backup         admin
dfs.v1.Master  Batch          admin client
dfs.v1.Master  ChangeMirror   admin
dfs.v1.Master  ChangeNames    admin client
dfs.v1.Master  CheckKey       admin client
dfs.v1.Master  CheckSignature admin client
dfs.v1.Master  ClearLosses    admin
dfs.v1.Master  Close          admin client
dfs.v1.Master  CloseSession   admin client
dfs.v1.Master  ClusterReport  admin client monitor
dfs.v1.Master  CommitLength   admin client
dfs.v1.Master  Create         admin client
dfs.v1.Master  CreateSnapshot admin client
dfs.v1.Master  DeleteSnapshot admin client
dfs.v1.Master  DiffSnapshots  admin client
dfs.v1.Master  DrainServer    admin
dfs.v1.Master  Expel          admin
dfs.v1.Master  ForgetServer   admin
dfs.v1.Master  Fsck           admin client
dfs.v1.Master  GetAttr        admin client
dfs.v1.Master  GetChunks      admin client
dfs.v1.Master  GetLock        admin client
dfs.v1.Master  GetPolicy      admin client
dfs.v1.Master  GetXattr       admin client
dfs.v1.Master  HandOver       admin
dfs.v1.Master  KeepAlive      admin client
dfs.v1.Master  KeepKeys       admin client
dfs.v1.Master  Link           admin client
dfs.v1.Master  ListClients    admin client
dfs.v1.Master  ListExpiry     admin client
dfs.v1.Master  ListKeys       admin client
dfs.v1.Master  ListLosses     admin
dfs.v1.Master  ListMasters    admin client monitor
dfs.v1.Master  ListMembers    admin
dfs.v1.Master  ListMirrors    admin client
dfs.v1.Master  ListOpenFiles  admin client
dfs.v1.Master  ListPolicies   admin
dfs.v1.Master  ListQuotas     admin
dfs.v1.Master  ListSettings   admin
dfs.v1.Master  ListSnapshotDirs admin client
dfs.v1.Master  ListSnapshots  admin client
dfs.v1.Master  ListTokens     admin
dfs.v1.Master  ListXattr      admin client
dfs.v1.Master  Lock           admin client
dfs.v1.Master  MakeKey        admin client
dfs.v1.Master  MakeToken      admin
dfs.v1.Master  MeasureSnapshots admin client
dfs.v1.Master  Open           admin client
dfs.v1.Master  OpenSession    admin client
dfs.v1.Master  PlanExpiry     admin client
dfs.v1.Master  PolicyStatus   admin
dfs.v1.Master  ReadDir        admin client
dfs.v1.Master  Rebalance      admin
dfs.v1.Master  Remove         admin client
dfs.v1.Master  RemoveKey      admin client
dfs.v1.Master  RemoveMaster   admin
dfs.v1.Master  RemoveXattr    admin client
dfs.v1.Master  Rename         admin client
dfs.v1.Master  RenameSnapshot admin client
dfs.v1.Master  ReportFailure  admin chunkserver client
dfs.v1.Master  Revert         admin
dfs.v1.Master  RevokeToken    admin
dfs.v1.Master  ScheduleSnapshots admin
dfs.v1.Master  SetAttr        admin client
dfs.v1.Master  SetExpiry      admin client
dfs.v1.Master  SetPolicy      admin
dfs.v1.Master  SetQuota       admin
dfs.v1.Master  SetSettings    admin
dfs.v1.Master  SetXattr       admin client
dfs.v1.Master  StatFs         admin client monitor
dfs.v1.Master  StoreContent   admin client
dfs.v1.Master  Summary        admin client
dfs.v1.Master  Truncate       admin client
dfs.v1.Master  Watch          admin client
dfs.v1.Master  Witness        admin client
dfs.v1.Master  WriteInline    admin client
dfs.v1.Cluster AcquireLease   chunkserver
dfs.v1.Cluster Announce       master
dfs.v1.Cluster CollectIntents master
dfs.v1.Cluster Heartbeat      chunkserver
dfs.v1.Cluster Ping           chunkserver
dfs.v1.Cluster ReplicaCopied  chunkserver
dfs.v1.Cluster ReportChunks   chunkserver
dfs.v1.Cluster ReportListing  chunkserver
dfs.v1.Cluster ReportUnreachable admin client
dfs.v1.Cluster Survey         master
dfs.v1.Chunk   Activate       master
dfs.v1.Chunk   BuildFragment  master
dfs.v1.Chunk   CatchUp        chunkserver
dfs.v1.Chunk   Committed      chunkserver
dfs.v1.Chunk   ComputeFragment chunkserver
dfs.v1.Chunk   ConfirmSync    chunkserver
dfs.v1.Chunk   CopyReplica    master
dfs.v1.Chunk   DecodeChunk    master
dfs.v1.Chunk   DeleteReplicas master
dfs.v1.Chunk   DescribeStripe master
dfs.v1.Chunk   Digest         admin client
dfs.v1.Chunk   FetchLog       chunkserver
dfs.v1.Chunk   Forward        chunkserver
dfs.v1.Chunk   Left           chunkserver
dfs.v1.Chunk   MeasureReplica master
dfs.v1.Chunk   Prepare        chunkserver
dfs.v1.Chunk   Probe          master
dfs.v1.Chunk   ProbeLink      chunkserver
dfs.v1.Chunk   Read           admin chunkserver client
dfs.v1.Chunk   ReadFragment   chunkserver
dfs.v1.Chunk   ReadHeaders    chunkserver
dfs.v1.Chunk   ReadPlan       admin client
dfs.v1.Chunk   RenewReplica   master
dfs.v1.Chunk   Stat           admin chunkserver client master
dfs.v1.Chunk   StatReplicas   master
dfs.v1.Chunk   Sync           admin client master
dfs.v1.Chunk   SyncChunks     master
dfs.v1.Chunk   Write          admin client
`

// TestRefusals: a rejected peer gets the reason, and advice.
func TestRefusals(t *testing.T) {
	m, now := member(t, authority, auth.Master, "m1", time.Now()), time.Now()
	addr := serve(t, m, false)
	ws1 := member(t, authority, auth.Client, "ws1", now)
	for _, c := range []struct {
		name, method string
		tls          func(string) *tls.Config
		says         string
	}{
		{"plain", "/dfs.v1.Master/StatFs", nil, "accepts only encrypted connections"},
		{"no certificate", "/dfs.v1.Master/StatFs", func(string) *tls.Config { return auth.Newcomer(authority.KeyHash()) }, "dfs login"},
		{"expired", "/dfs.v1.Master/StatFs", member(t, authority, auth.Client, "old", now.Add(-9*time.Hour)).Client, "dfs admin token client old"},
		{"wrong role", "/dfs.v1.Master/Backup", ws1.Client, "dfs admin token admin NAME"},
		{"another cluster's master", "/dfs.v1.Master/StatFs", func(string) *tls.Config { return auth.Newcomer(auth.KeyHash{}) }, "check the address"},
	} {
		if err := call(t, c.tls, addr, c.method); !errors.Is(err, dfserr.ErrNoAccess) || !strings.Contains(err.Error(), c.says) {
			t.Errorf("%s: %v", c.name, err)
		}
	}
}

// TestAnotherServer: a certificate proves which chunkserver answers, so one at another's address is
// detected.
func TestAnotherServer(t *testing.T) {
	addr := serve(t, member(t, authority, auth.Chunkserver, dfs.ServerID(0xaa).String(), time.Now()), false)
	ws1 := member(t, authority, auth.Client, "ws1", time.Now())
	if err := callServer(t, ws1.Client, addr, 0xaa, "/dfs.v1.Chunk/Sync"); !errors.Is(err, dfserr.ErrUnsupported) {
		t.Errorf("the right one: %v", err)
	}
	for id, want := range map[dfs.ServerID]error{0: dfserr.ErrNoAccess, 0xbb: dfserr.ErrUnavailable} {
		if err := callServer(t, ws1.Client, addr, id, "/dfs.v1.Chunk/Sync"); !errors.Is(err, want) || rpc.IsRefused(err) ||
			!strings.Contains(err.Error(), "is not the") {
			t.Errorf("asked for %s: %v", id, err)
		}
	}
}

// TestCallStream: calls that share a stream are authorized one by one, and handlers know the
// caller.
func TestCallStream(t *testing.T) {
	addr := serve(t, member(t, authority, auth.Master, "m1", time.Now()), false)
	ws1 := member(t, authority, auth.Client, "ws1", time.Now())
	pool := rpc.NewPool(nil, rpc.PoolOptions{TLS: ws1.Client})
	defer pool.Close()
	cc, err := pool.GetCalls(addr, 0)
	if err != nil {
		t.Fatal(err)
	}
	c := dfsv1.NewMasterClient(cc)
	if _, err := c.StatFs(t.Context(), &dfsv1.StatFsRequest{}); !errors.Is(err, dfserr.ErrExist) || !strings.Contains(err.Error(), "client/ws1/1 false") {
		t.Errorf("an allowed call: %v", err)
	}
	if _, err := c.ForgetServer(t.Context(), &dfsv1.ForgetServerRequest{}); !errors.Is(err, dfserr.ErrNoAccess) {
		t.Errorf("a call for administrators: %v", err)
	}
}

// TestExpel: a member's connection is closed when it is expelled, and not before. A later
// connection stays open, so that the member can read the reason.
func TestExpel(t *testing.T) {
	guard := auth.NewGuard(member(t, authority, auth.Master, "m1", time.Now()), false)
	state := tls.ConnectionState{}
	cert, err := member(t, authority, auth.Client, "ws1", time.Now()).Client(auth.MasterName).GetClientCertificate(nil)
	if err != nil {
		t.Fatal(err)
	}
	state.PeerCertificates = []*x509.Certificate{cert.Leaf}
	ended := 0
	end := func() { ended++ }
	who := guard.Greet(&state, end)
	const method = "/dfs.v1.Master/StatFs"
	if err := guard.Admit(who, method); err != nil {
		t.Error(err)
	}
	guard.Expel(map[auth.Admission]uint64{{Role: auth.Client, Name: "ws2"}: 9, {Role: auth.Admin, Name: "ws1"}: 9, {Role: auth.Client, Name: "ws1"}: 1})
	if err := guard.Admit(who, method); err != nil || ended != 0 {
		t.Errorf("others are expelled: %v, %d connections closed", err, ended)
	}
	left := guard.Greet(&state, func() { t.Error("a connection is closed that has been closed") })
	guard.Left(left)
	for range 2 {
		guard.Expel(map[auth.Admission]uint64{{Role: auth.Client, Name: "ws1"}: 2})
		if err := guard.Admit(who, method); !errors.Is(err, dfserr.ErrNoAccess) || !strings.Contains(err.Error(), "expelled") || ended != 1 {
			t.Errorf("after it was expelled: %v, %d connections closed", err, ended)
		}
		guard.Left(who)
		who = guard.Greet(&state, end)
	}
}

// TestExpelDuringACall: a call that goes on for long ends with its caller's access.
func TestExpelDuringACall(t *testing.T) {
	m := member(t, authority, auth.Master, "m1", time.Now())
	guard := auth.NewGuard(m, false)
	s := rpc.NewServer(rpc.ServerOptions{TLS: m.Server(), Guard: guard})
	dfsv1.RegisterMasterServer(s, master{})
	addr := listen(t, s)
	pool := rpc.NewPool(nil, rpc.PoolOptions{TLS: member(t, authority, auth.Client, "ws1", time.Now()).Client})
	defer pool.Close()
	cc, err := pool.Get(addr)
	if err != nil {
		t.Fatal(err)
	}
	stream, err := dfsv1.NewMasterClient(cc).KeepAlive(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	echo := func() error {
		_ = stream.Send(&dfsv1.KeepAliveRequest{}) // Recv says why
		_, err := stream.Recv()
		return err
	}
	if err := echo(); err != nil {
		t.Error(err)
	}
	waiting := make(chan error, 1)
	go func() {
		_, err := stream.Recv()
		waiting <- err
	}()
	guard.Expel(map[auth.Admission]uint64{{Role: auth.Client, Name: "ws1"}: 2})
	if err := <-waiting; !errors.Is(err, dfserr.ErrUnavailable) {
		t.Errorf("while it was expelled: %v", err)
	}
	if stream, err = dfsv1.NewMasterClient(cc).KeepAlive(t.Context()); err == nil {
		err = echo()
	}
	if !errors.Is(err, dfserr.ErrNoAccess) {
		t.Errorf("after it was expelled: %v", err)
	}
}

// TestPlainAllowed: with that option, programs without certificates keep working alongside those
// with one.
func TestPlainAllowed(t *testing.T) {
	addr := serve(t, member(t, authority, auth.Master, "m1", time.Now()), true)
	for name, tls := range map[string]func(string) *tls.Config{
		"plain":              nil,
		"with a certificate": member(t, authority, auth.Client, "ws1", time.Now()).Client,
	} {
		if err := call(t, tls, addr, "/dfs.v1.Master/StatFs"); !errors.Is(err, dfserr.ErrExist) {
			t.Errorf("%s: %v", name, err)
		}
	}
}

// TestRenewed: a member that has renewed its certificate keeps working after the old one expires,
// even if a connection that was made with the old one is in constant use.
func TestRenewed(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		ca, err := auth.NewCA(1, time.Now())
		if err != nil {
			t.Fatal(err)
		}
		m, ws1 := member(t, ca, auth.Master, "m1", time.Now().Add(time.Hour)), member(t, ca, auth.Client, "ws1", time.Now())
		options := rpc.ServerOptions{TLS: m.Server(), Guard: auth.NewGuard(m, false)}
		s := rpc.NewServer(options)
		dfsv1.RegisterMasterServer(s, master{})
		rpc.RegisterCalls(s, options, rpc.CallService{Desc: &dfsv1.Master_ServiceDesc, Impl: master{}})
		network := memnet.New()
		lis, err := network.Host("m1").Listen(t.Context(), "m1:1")
		if err != nil {
			t.Fatal(err)
		}
		done := make(chan error, 1)
		go func() { done <- s.Serve(lis) }()
		pool := rpc.NewPool(network.Host("ws1"), rpc.PoolOptions{TLS: ws1.Client, Held: ws1.Held})
		defer func() {
			pool.Close()
			s.Stop()
			<-done
		}()
		for minute := range 90 {
			if minute == 30 {
				if err := ws1.Replace(member(t, ca, auth.Client, "ws1", time.Now())); err != nil {
					t.Fatal(err)
				}
			}
			cc, err := pool.Get("m1:1")
			if err != nil {
				t.Fatal(err)
			}
			calls, err := pool.GetCalls("m1:1", 0)
			if err != nil {
				t.Fatal(err)
			}
			for name, c := range map[string]grpc.ClientConnInterface{"a call": cc, "on a call stream": calls} {
				if _, err := dfsv1.NewMasterClient(c).StatFs(t.Context(), &dfsv1.StatFsRequest{}); !errors.Is(err, dfserr.ErrExist) {
					t.Fatalf("after %d minutes, %s: %v", minute, name, err)
				}
			}
			time.Sleep(time.Minute - time.Millisecond)
		}
	})
}

// TestOldCluster: a CA cannot be replaced, so it must always be valid, even if it was created by a
// clock that was ahead.
func TestOldCluster(t *testing.T) {
	for _, years := range []int{-20, 60} {
		now := time.Now().AddDate(years, 0, 0)
		cert, err := member(t, authority, auth.Master, "m1", now).Client(auth.MasterName).GetClientCertificate(nil)
		if err != nil {
			t.Fatal(err)
		}
		root, err := x509.ParseCertificate(authority.Certificate())
		if err != nil {
			t.Fatal(err)
		}
		roots := x509.NewCertPool()
		roots.AddCert(root)
		if _, err := cert.Leaf.Verify(x509.VerifyOptions{Roots: roots, DNSName: auth.MasterName, CurrentTime: now}); err != nil {
			t.Errorf("in %d: %v", now.Year(), err)
		}
	}
}

// TestMastersOnly: only masters may use the connections between masters.
func TestMastersOnly(t *testing.T) {
	now := time.Now()
	other, err := auth.NewCA(1, now)
	if err != nil {
		t.Fatal(err)
	}
	guard := auth.NewGuard(member(t, authority, auth.Master, "0000000000000001", now), true)
	connection := func(h *auth.Holder) *tls.ConnectionState {
		c, err := h.Client(auth.MasterName).GetClientCertificate(nil)
		if err != nil {
			t.Fatal(err)
		}
		return &tls.ConnectionState{PeerCertificates: []*x509.Certificate{c.Leaf}}
	}
	if err := guard.Master(connection(member(t, authority, auth.Master, "0000000000000002", now))); err != nil {
		t.Errorf("a master: %v", err)
	}
	for name, state := range map[string]*tls.ConnectionState{
		"a chunkserver":            connection(member(t, authority, auth.Chunkserver, "0000000000000002", now)),
		"an administrator":         connection(member(t, authority, auth.Admin, "ann", now)),
		"another cluster's master": connection(member(t, other, auth.Master, "0000000000000002", now)),
		"a master of last week":    connection(member(t, authority, auth.Master, "0000000000000002", now.Add(-7*24*time.Hour))),
		"somebody":                 {},
		"a plain connection":       nil,
	} {
		if err := guard.Master(state); !errors.Is(err, dfserr.ErrNoAccess) {
			t.Errorf("%s: %v", name, err)
		}
	}
}
