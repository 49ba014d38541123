package testcluster

import (
	"reflect"
	"slices"
	"strings"
	"testing"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"

	"dfs/client"
	"dfs/internal/dfs"
	"dfs/internal/suite"
	dfsv1 "dfs/proto/dfs/v1"
)

// A chunkserver that was refused for its release looked like one that is switched off.
func TestReportShowsRefusedRelease(t *testing.T) {
	suite.Long(t)
	withCodedCluster(t, Config{Chunkservers: 6}, func(w *codedCluster) {
		l := w.layout(w.coded())
		reported := func() client.ServerReport {
			r, err := w.c.Admin().ClusterReport(w.ctx)
			w.must(err)
			return r.Servers[slices.IndexFunc(r.Servers, func(s client.ServerReport) bool { return s.Server == l.id(0) })]
		}
		w.cl.kills(w.ctx, w.t, l.servers[0])
		time.Sleep(time.Second)
		conn, err := grpc.NewClient("passthrough:///"+w.cl.Masters()[0], // a pool would send a protocol number
			grpc.WithTransportCredentials(insecure.NewCredentials()), grpc.WithContextDialer(w.cl.network(ClientHost(251)).Dial))
		w.must(err)
		defer conn.Close()
		stream, err := dfsv1.NewClusterClient(conn).Heartbeat(w.ctx)
		w.must(err)
		w.must(stream.Send(&dfsv1.HeartbeatRequest{
			Number: 1, Server: uint64(l.id(0)), Addr: reported().Addr, Incarnation: 1, Software: "0.4.0", Disks: []*dfsv1.DiskUsage{{Dir: "/d"}},
		}))
		_, err = stream.Recv()
		if s := reported(); !strings.Contains(s.Refusal, "upgrade dfs") || s.Software != "0.4.0" {
			w.t.Errorf("after the error %v, the report has %+v", err, s)
		}
		if w.cl.starts(w.ctx, w.t, l.servers[0]); reported().Refusal != "" {
			w.t.Error("the upgraded server is shown as refused")
		}
	})
}

func TestReportShowsClientVersions(t *testing.T) {
	withCodedCluster(t, Config{Chunkservers: 1}, func(w *codedCluster) {
		conn, err := w.pool.Get(w.cl.Masters()[0])
		w.must(err)
		for _, name := range []string{"1", "2", "3", "4", "5", "6", dfs.GatewayClient, dfs.GatewayClient} {
			w.must(second(dfsv1.NewMasterClient(conn).OpenSession(w.ctx, &dfsv1.OpenSessionRequest{Client: name})))
		}
		w.must(w.c.Mkdir(w.ctx, "/d", 0o755))
		r, err := w.c.Admin().ClusterReport(w.ctx)
		w.must(err)
		want := []client.ClientVersion{
			{Sessions: 8, Examples: []string{"1", "2", "3", "4", "5", dfs.GatewayClient}},
			{Software: dfs.ClientVersion(), Sessions: 1, Examples: []string{w.c.Name()}},
		}
		if !reflect.DeepEqual(r.ClientVersions, want) {
			w.t.Errorf("the report has %+v, want %+v", r.ClientVersions, want)
		}
	})
}
