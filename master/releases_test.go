package master

import (
	"context"
	"net"
	"strings"
	"testing"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/status"

	dfsv1 "dfs/proto/dfs/v1"
)

// dialAsEarlier connects as the releases up to 0.8.0 do, without a protocol number.
func (w *world) dialAsEarlier() *grpc.ClientConn {
	w.t.Helper()
	conn, err := grpc.NewClient("passthrough:///master:7000",
		grpc.WithTransportCredentials(insecure.NewCredentials()), grpc.WithUserAgent("dfs-finds-masters"),
		grpc.WithContextDialer(func(ctx context.Context, addr string) (net.Conn, error) { return w.net.Host("client").Dial(ctx, addr) }))
	if err != nil {
		w.t.Fatal(err)
	}
	return conn
}

// wantRefusal checks what a program would show of an error.
func wantRefusal(t *testing.T, what string, err error, refused bool) {
	t.Helper()
	if refused && !strings.Contains(status.Convert(err).Message(), "older than 0.8.0: upgrade dfs") || !refused && err != nil {
		t.Errorf("%s: %v; want a refusal: %v", what, err, refused)
	}
}

func TestOldClientGetsNoSession(t *testing.T) {
	inBubble(t, func(t *testing.T, w *world) {
		conn := w.dialAsEarlier()
		defer conn.Close()
		for software, refused := range map[string]bool{
			"": true, "0.5.0": true, "0.6.0+cc4ff24f": true, "0.7.0": true, "0.8.0": false, "0.8.0+9e4f47af": false, "0.10.0": false, "1.0.0": false,
		} {
			_, err := dfsv1.NewMasterClient(conn).OpenSession(w.ctx(), &dfsv1.OpenSessionRequest{Client: "job " + software, Software: software})
			wantRefusal(t, "version "+software, err, refused)
			if status.Code(err) == codes.Unimplemented {
				t.Errorf("version %s: a mount would hide the text of %v", software, err)
			}
		}
		if got := w.report().GetRefusedClients(); len(got) != 1 || !strings.HasPrefix(got[0], `"job `) || !strings.Contains(got[0], `" at `) {
			t.Errorf("the report names %q", got)
		}
		if f, err := w.m.Figures(); err != nil || len(f.Report.GetRefusedClients()) != 1 {
			t.Errorf("the metrics count %q, %v", f.Report.GetRefusedClients(), err)
		}
		time.Sleep(11 * time.Minute)
		if got := w.report().GetRefusedClients(); len(got) != 0 {
			t.Errorf("the report still names %q", got)
		}
	})
}

// Sessions outlive an upgrade of the masters. Those up to 0.5.0 recorded no client's version.
func TestSessionsOfEarlierMasters(t *testing.T) {
	for name, c := range map[string]struct {
		recorded string
		status   *dfsv1.ClientStatus
		refused  bool
	}{
		"0.5.0":                  {"", nil, true},
		"0.7.0":                  {"0.6.0", nil, true},
		"0.8.0":                  {"0.8.0", &dfsv1.ClientStatus{}, false},
		"0.8.0 at an old master": {"", &dfsv1.ClientStatus{}, false},
	} {
		t.Run(name, func(t *testing.T) {
			inBubble(t, func(t *testing.T, w *world) {
				opened, err := w.client.OpenSession(w.ctx(), &dfsv1.OpenSessionRequest{Client: "mount", Software: c.recorded})
				if err != nil {
					t.Fatal(err)
				}
				w.session = opened.GetSession()
				w.restart(false)
				w.eventually("the report", time.Minute, func() bool {
					report, err := w.client.ClusterReport(w.ctx(), &dfsv1.ClusterReportRequest{})
					return err == nil && len(report.GetRefusedClients()) == 0 // the client may be gone
				})
				conn := w.dialAsEarlier()
				defer conn.Close()
				earlier := dfsv1.NewMasterClient(conn)
				create := func(name string) error {
					return second(earlier.Create(w.ctx(), &dfsv1.CreateRequest{Header: w.header(), Parent: path("/"), Name: []byte(name), Mode: 0o100644}))
				}
				if err := create("early"); (err == nil) != (c.recorded == "0.8.0") {
					t.Errorf("a change before the session's renewal: %v", err)
				}

				stream, err := earlier.KeepAlive(w.ctx())
				if err != nil {
					t.Fatal(err)
				}
				_ = stream.Send(&dfsv1.KeepAliveRequest{Session: w.session, Number: 1, Status: c.status}) // Recv says why
				wantRefusal(t, "the renewal", second(stream.Recv()), c.refused)
				wantRefusal(t, "a change", create("late"), c.refused)
				if got := w.report().GetRefusedClients(); (len(got) == 1) != c.refused {
					t.Errorf("the report names %q", got)
				}
				// A restarted mount ends the session of its predecessor.
				wantRefusal(t, "the end", second(earlier.CloseSession(w.ctx(), &dfsv1.CloseSessionRequest{Session: w.session})), false)
			})
		})
	}
}

func TestOldChunkserverIsRefused(t *testing.T) {
	old := []*dfsv1.DiskUsage{{Dir: "/d"}}
	current := []*dfsv1.DiskUsage{{Dir: "/d", Volume: &dfsv1.Volume{}}}
	for name, c := range map[string]struct {
		beats   [][]*dfsv1.DiskUsage // the last one may be refused
		refused bool
	}{
		"0.7.0":         {[][]*dfsv1.DiskUsage{old}, true},
		"0.7.0 joining": {[][]*dfsv1.DiskUsage{nil, old}, true},
		"0.8.0":         {[][]*dfsv1.DiskUsage{current}, false},
		"0.8.0 joining": {[][]*dfsv1.DiskUsage{nil, current}, false},
	} {
		t.Run(name, func(t *testing.T) {
			inBubble(t, func(t *testing.T, w *world) {
				s := w.addServers(1)[0]
				s.mu.Lock()
				s.silent = true
				s.mu.Unlock()
				w.restart(false)
				conn := w.dialAsEarlier()
				defer conn.Close()
				stream, err := dfsv1.NewClusterClient(conn).Heartbeat(w.ctx())
				if err != nil {
					t.Fatal(err)
				}
				for i, disks := range c.beats {
					beat := &dfsv1.HeartbeatRequest{Number: uint64(i + 1), Server: s.id, Addr: s.addr(), Rack: s.rack, Incarnation: 77, Disks: disks}
					_ = stream.Send(beat) // Recv says why
					var reply *dfsv1.HeartbeatReply
					for err == nil && reply.GetNumber() != beat.GetNumber() {
						reply, err = stream.Recv()
					}
					wantRefusal(t, "the heartbeat", err, c.refused && i == len(c.beats)-1)
				}
				w.eventually("the report", time.Minute, func() bool {
					report, err := w.client.ClusterReport(w.ctx(), &dfsv1.ClusterReportRequest{})
					return err == nil && (report.GetServers()[0].GetRefusal() != "") == (c.refused && len(c.beats) == 1)
				})
				conn.Close()
				s.kill()
				s.silent = false
				s.back()
				w.eventually("the upgraded server's return", time.Minute, func() bool {
					server := w.report().GetServers()[0]
					return s.serving() && server.GetRefusal() == ""
				})
			})
		})
	}
}
