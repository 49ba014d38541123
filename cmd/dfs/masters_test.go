package main

import (
	"strings"
	"testing"
	"time"

	"dfs/client"
)

func TestMasters(t *testing.T) {
	r := newRig(t)
	r.staged.report = healthy(r.now, 3)
	r.staged.masters = []client.MasterInfo{
		{ID: "1", Name: "node1", Addr: "10.0.0.1:7400", Leads: true, Votes: true},
		{ID: "2", Name: "node2", Addr: "10.0.0.2:7400", Votes: true, Silent: 20 * time.Millisecond},
		{ID: "3", Name: "node3", Addr: "10.0.0.3:7400", Votes: true, Silent: 90 * time.Second},
	}
	for _, c := range []struct {
		args, out string
		code      int
	}{
		{"masters", "node1  10.0.0.1:7400  1  leads\nnode2  10.0.0.2:7400  2  follows\nnode3  10.0.0.3:7400  3  away for 1m30s\n", 0},
		{"health", "WARNING: 1 of 3 masters away (node3 10.0.0.3:7400): if another master fails, the cluster loses its quorum; 3 of 3 chunkservers", 1},
		{"masters lead node2", "", 0},
		{"masters remove node4", "", 1},
		{"masters remove", "", 255},
		{"masters replace node3", "", 1},
		{"masters replace", "", 255},
		{"masters hide node1", "", 255},
		{"masters remove node3", "", 0},
		{"masters", "node1  10.0.0.1:7400  1  follows\nnode2  10.0.0.2:7400  2  leads\n", 0},
		{"health", "WARNING: the cluster has two masters, but only one of them votes", 1},
	} {
		code, out, errOut := r.run(append([]string{"admin"}, strings.Fields(c.args)...)...)
		if code != c.code || !strings.HasPrefix(out, c.out) || c.out == "" && out != "" || c.code != 0 && out == "" && errOut == "" {
			t.Errorf("%s: exit %d\n%s%s", c.args, code, out, errOut)
		}
	}
}

// A leader that has not counted the replicas must not report that none is missing.
func TestHealthInSafeMode(t *testing.T) {
	r := newRig(t)
	r.staged.report = healthy(r.now, 3)
	r.staged.report.SafeMode, r.staged.report.RepairsCounted = true, false
	if _, out, _ := r.run("admin", "health"); !strings.Contains(out, "replicas not counted yet") || !strings.Contains(out, "short=U missing=U") {
		t.Errorf("health says %s", out)
	}
}
