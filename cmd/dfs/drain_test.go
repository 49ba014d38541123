package main

import (
	"strings"
	"testing"

	"dfs/client"
	"dfs/cmd/dfs/internal/admin"
)

func TestDrain(t *testing.T) {
	r := newRig(t)
	r.staged.report = healthy(r.now, 4)
	r.staged.report.Servers[3].State = "away"
	for _, c := range []struct{ args, out, errOut, report string }{
		{"-plan s1", "Chunkserver 0000000000000001 at s1: 3 M in 2 replicas to move. The replicas fit on 2 chunkservers, which will be at most 64 % full.\nEach replica is deleted only after its replacement is complete.\nTo start, run: dfs admin drain s1\n", "", ""},
		{
			"1", "Chunkserver 0000000000000001 at s1: 3 M in 2 replicas to move. The replicas fit on 2 chunkservers, which will be at most 64 % full.\nEach replica is deleted only after its replacement is complete.\nDraining has started; 'dfs admin report' shows the progress.\n",
			"", "Draining: 7 chunks left\n",
		},
		{"--cancel s1", "Chunkserver 0000000000000001 at s1 is not draining: it keeps its replicas and accepts new ones.\n", "", ""},
		{
			"--json s1",
			`{"address":"s1","draining":true,"id":"0000000000000001","plan":{"bytes":3145728,"emptiest_percent":60,"fullest_percent":64,"replicas":2,"targets":2}}` + "\n",
			"", "Draining: 7 chunks left\n",
		},
		{"s4", "", "drain: `s4': Chunkserver 0000000000000004 at s4 cannot be drained: it is away\n", "Draining: 7 chunks left\n"},
		{"nosuch", "", "drain: `nosuch': No such chunkserver", "Draining: 7 chunks left\n"},
	} {
		code, out, errOut := r.run(append([]string{"admin", "drain"}, strings.Fields(c.args)...)...)
		if out != c.out || !strings.HasPrefix(errOut, c.errOut) || (code == 0) != (c.errOut == "") {
			t.Errorf("drain %s: exit %d\n%s%s", c.args, code, out, errOut)
		}
		r.staged.report.Servers[0].ChunksLeft = 7
		if report := r.ok("admin", "report"); !strings.Contains(report, c.report) || strings.Contains(report, "Draining") != (c.report != "") {
			t.Errorf("drain %s: the report is\n%s", c.args, report)
		}
	}
	if code, _, errOut := r.run("admin", "drain", "-plan", "-cancel", "s1"); code != 255 || !strings.Contains(errOut, "cannot be used together") {
		t.Errorf("exit %d\n%s", code, errOut)
	}
	for _, c := range []struct {
		left    int64
		scanned bool
		want    string
	}{
		{-1, true, "counting its chunks"},
		{1, true, "1 chunk left"},
		{0, false, "0 chunks left"},
		{0, true, "done. Stop the chunkserver, and run 'dfs admin forget' once it is listed as dead"},
	} {
		if got := admin.DrainState(client.ServerReport{ChunksLeft: c.left}, c.scanned); got != c.want {
			t.Errorf("%d left: %q", c.left, got)
		}
	}
}
