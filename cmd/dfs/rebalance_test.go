package main

import (
	"strings"
	"testing"
)

func TestRebalance(t *testing.T) {
	r := newRig(t)
	r.staged.report = healthy(r.now, 3)
	want := func(args, want string) {
		t.Helper()
		if out := r.ok(append([]string{"admin", "rebalance"}, strings.Fields(args)...)...); out != want {
			t.Errorf("rebalance %s:\n%s", args, out)
		}
	}
	want("", "The chunkservers are 40 to 41 % full: there is nothing to move.\n")
	r.staged.report = healthy(r.now, 4)
	want("--plan", "The chunkservers are 2 to 64 % full; moving 5 M in 9 replicas brings them to 39 to 42 %.\nTo start, run: dfs admin rebalance\n")
	want("", "The chunkservers are 2 to 64 % full; moving 5 M in 9 replicas brings them to 39 to 42 %.\nRebalancing has started; 'dfs admin report' shows the progress.\n")
	if out := r.ok("admin", "report"); !strings.Contains(out, "\nRebalancing: 0 replicas moved, about 9 left\n") {
		t.Errorf("report:\n%s", out)
	}
	want("--cancel", "Rebalancing is stopped.\n")
	want("--json --plan",
		`{"emptiest_percent":2,"fullest_percent":64,"plan":{"bytes":5242880,"emptiest_percent":39,"fullest_percent":42,"replicas":9,"targets":1}}`+"\n")
	if code, _, _ := r.run("admin", "rebalance", "s1"); code != 255 {
		t.Errorf("with an operand: exit %d", code)
	}
}
