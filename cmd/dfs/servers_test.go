package main

import (
	"errors"
	"strings"
	"testing"
	"time"

	"dfs/client"
	"dfs/cmd/dfs/internal/admin"
)

func TestServers(t *testing.T) {
	r := newRig(t)
	r.staged.report.Servers = []client.ServerReport{
		{Server: 0x00000000000000a2, Addr: "10.77.1.12:7410", State: "dead", Rack: "r\x1b[8m2", Software: "v1.2", LastHeartbeat: 50 * time.Hour},
		{
			Server: 0x00000000000000a1, Addr: "10.77.1.11:7410", State: "live", Free: 412 << 30, Chunks: 120345,
			Rack: "default-rack", Software: "v1.3", LastHeartbeat: time.Second,
		},
		{
			Server: 0x00000000000000a3, Addr: "10.77.1.13:7410", State: "live", ReadOnly: true, Rack: "default-rack",
			Software: "v1.3", LastHeartbeat: 2 * time.Minute,
		},
		{Server: 0x00000000000000a4, Addr: "10.77.1.13:7411", State: "live", Draining: true, ReadOnly: true, Rack: "default-rack", Software: "v1.3"},
	}
	const want = `Address          State      Free  Replicas  Rack          Version  Heartbeat
10.77.1.11:7410  live      412 G    120345  default-rack  v1.3            1s
10.77.1.12:7410  dead          0         0  r?[8m2        v1.2            2d
10.77.1.13:7410  full          0         0  default-rack  v1.3            2m
10.77.1.13:7411  draining      0         0  default-rack  v1.3            0s
`
	out := r.ok("admin", "servers")
	if out != want {
		t.Errorf("got\n%swant\n%s", out, want)
	}
	for line := range strings.Lines(out) {
		if len(line) > 80 {
			t.Errorf("%d columns: %s", len(line), line)
		}
	}
	if out := r.ok("admin", "servers", "--json"); strings.Count(out, "\n") != 4 || !strings.Contains(out, `"rack":"r\u001b[8m2"`) {
		t.Errorf("in JSON:\n%s", out)
	}
	for arg, want := range map[string]string{"10.77.1.11": "no chunkserver named 00000000000000a1", "10.77.1.13": "specify one by its id"} {
		if _, _, errOut := r.run("admin", "expel", "chunkserver", arg); !strings.Contains(strings.ToLower(errOut), want) {
			t.Errorf("expel %s: %s", arg, errOut)
		}
	}
	for arg, want := range map[string]string{
		"10.77.1.11": "a1", "10.77.1.11:7410": "a1", "10.77.1.13:7411": "a4", "A3": "a3", "10.77.1.12": "a2",
		"10.77.1.13": "specify one by its id (00000000000000a3 at 10.77.1.13:7410, 00000000000000a4 at 10.77.1.13:7411)", "10.77.1.1": "no such chunkserver",
	} {
		s, err := admin.FindServer(r.staged.report.Servers, arg)
		if err != nil && !strings.Contains(err.Error(), want) || err == nil && !strings.HasSuffix(s.Server.String(), want) {
			t.Errorf("%s: %v %v", arg, s, err)
		}
	}
}

// TestReportFails: the verbs that list chunkservers used to panic when the master did not answer.
func TestReportFails(t *testing.T) {
	r := newRig(t)
	r.staged.noReport = errors.New("no answer")
	for _, verb := range []string{"report", "servers"} {
		r.fails([]string{verb + ": No answer"}, "admin", verb)
	}
}
