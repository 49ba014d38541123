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
		{"-plan s1", "Chunkserver 0000000000000001 at s1: 3 M in 2 replicas to move. They fit on 2 chunkservers, which will be 64 % full at most.\nNo replica is given up before its successor is complete.\nTo begin: dfs admin drain s1\n", "", ""},
		{
			"1", "Chunkserver 0000000000000001 at s1: 3 M in 2 replicas to move. They fit on 2 chunkservers, which will be 64 % full at most.\nNo replica is given up before its successor is complete.\nIt has begun; 'dfs admin report' says what is left.\n",
			"", "Draining: 7 chunks left\n",
		},
		{"--cancel s1", "Chunkserver 0000000000000001 at s1 keeps what it has, and gets replicas again.\n", "", ""},
		{
			"--json s1",
			`{"address":"s1","draining":true,"id":"0000000000000001","plan":{"bytes":3145728,"emptiest_percent":60,"fullest_percent":64,"replicas":2,"targets":2}}` + "\n",
			"", "Draining: 7 chunks left\n",
		},
		{"s4", "", "drain: `s4': Chunkserver 0000000000000004 at s4 cannot be drained: it is away\n", "Draining: 7 chunks left\n"},
		{"nosuch", "", "drain: `nosuch': The master knows no such chunkserver", "Draining: 7 chunks left\n"},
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
	if code, _, errOut := r.run("admin", "drain", "-plan", "-cancel", "s1"); code != 255 || !strings.Contains(errOut, "do not go together") {
		t.Errorf("exit %d\n%s", code, errOut)
	}
	for _, c := range []struct {
		left    int64
		scanned bool
		want    string
	}{
		{-1, true, "its chunks are being counted"},
		{1, true, "1 chunk left"},
		{0, false, "0 chunks left"},
		{0, true, "done. Stop it, and 'dfs admin forget' it when it is dead"},
	} {
		if got := admin.DrainState(client.ServerReport{ChunksLeft: c.left}, c.scanned); got != c.want {
			t.Errorf("%d left: %q", c.left, got)
		}
	}
}
