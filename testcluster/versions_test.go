package testcluster

import (
	"slices"
	"strings"
	"testing"
	"time"

	"dfs/client"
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
		conn, err := w.pool.Get(w.cl.Masters()[0])
		w.must(err)
		stream, err := dfsv1.NewClusterClient(conn).Heartbeat(w.ctx)
		w.must(err)
		w.must(stream.Send(&dfsv1.HeartbeatRequest{Number: 1, Server: uint64(l.id(0)), Addr: reported().Addr, Incarnation: 1, Software: "0.4.0"}))
		_, err = stream.Recv()
		if s := reported(); !strings.HasSuffix(s.Refusal, "upgrade it") || s.Software != "0.4.0" {
			w.t.Errorf("after the error %v, the report has %+v", err, s)
		}
		if w.cl.starts(w.ctx, w.t, l.servers[0]); reported().Refusal != "" {
			w.t.Error("the upgraded server is shown as refused")
		}
	})
}
