package health

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"dfs/client"
)

// reportOfDisks has three chunkservers, of which the first has the given disks.
func reportOfDisks(disks ...client.DiskReport) *client.ClusterReport {
	r := &client.ClusterReport{RepairsCounted: true, MinReplicas: 2, Disks: map[client.ServerID][]client.DiskReport{1: disks}}
	for id := range client.ServerID(3) {
		r.Servers = append(r.Servers, client.ServerReport{Server: id + 1, Addr: fmt.Sprintf("node%d:7410", int(id)+1), State: "live"})
	}
	return r
}

// said returns the text and the advice of a finding, or "".
func said(v Verdict, f finding) string {
	for _, p := range v.Problems {
		if p.Finding == Findings()[f].Name {
			return fmt.Sprint(p.Text, p.Advice)
		}
	}
	return ""
}

func TestAdviceFitsTheFault(t *testing.T) {
	for fault, advice := range map[client.DiskFault]string{
		"": "dfs admin fsck /", "failed": "dfs admin fsck /", "missing": "mount -a", "hung": "returns by itself",
		"inaccessible": "daemon-reload", "of a later release": "dfs admin fsck /",
	} {
		r := reportOfDisks(client.DiskReport{Dir: "/good"}, client.DiskReport{Dir: "/bad", Failed: true, Fault: fault})
		r.Servers[0].FailedDisks = 1
		got := said(Judge(r, nil, time.Now()), disksFailed)
		if !strings.Contains(got, "node1:7410 /bad: ") || !strings.Contains(got, advice) || strings.Contains(got, "/good") {
			t.Errorf("for the fault %q, health says %s", fault, got)
		}
	}
}

func TestNoNewServerForARepairableOne(t *testing.T) {
	for name, c := range map[string]struct {
		server client.ServerReport
		add    bool
	}{
		"stopped":     {client.ServerReport{State: "dead"}, false},
		"failed disk": {client.ServerReport{State: "live", ReadOnly: true, FailedDisks: 1}, false},
		"full":        {client.ServerReport{State: "live", ReadOnly: true}, true},
		"drained":     {client.ServerReport{State: "dead", Draining: true}, true},
	} {
		r := reportOfDisks()
		r.Servers[0] = c.server
		if got := said(Judge(r, nil, time.Now()), tooFewServers); got == "" || strings.Contains(got, "token chunkserver") != c.add {
			t.Errorf("%s: health says %q", name, got)
		}
	}
}

func TestPartlyEncrypted(t *testing.T) {
	for _, c := range []struct {
		disk, master client.Encryption
		want         string
	}{
		{"plain", "unknown", ""},
		{"luks", "declared", ""},
		{"", "fscrypt", ""}, // an earlier release
		{"luks", "plain", "node1:7400 /master"},
		{"unknown", "luks", "node1:7410 /chunks"},
	} {
		r := reportOfDisks(client.DiskReport{Dir: "/chunks", Volume: client.Volume{Encryption: c.disk}})
		masters := []client.MasterInfo{{Addr: "node1:7400", Leads: true, Directories: []client.Directory{
			{Use: "metadata", Path: "/master", Volume: client.Volume{Encryption: c.master}},
			{Use: "keys", Path: "/tls", Volume: client.Volume{Encryption: "plain"}},
		}}}
		if got := said(Judge(r, masters, time.Now()), disksUnencrypted); (got == "") != (c.want == "") || !strings.Contains(got, c.want) {
			t.Errorf("with %q and %q, health says %q", c.disk, c.master, got)
		}
	}
}
