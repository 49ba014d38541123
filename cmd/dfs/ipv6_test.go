package main

import (
	"strings"
	"testing"

	"dfs/cmd/dfs/internal/cli"
	"dfs/cmd/dfs/internal/mount"
	"dfs/internal/wording"
)

func TestIPv6Masters(t *testing.T) {
	for list, want := range map[string]string{
		"fd00::1,[fd00::2],[fd00::3]:1": "[fd00::1]:7400 [fd00::2]:7400 [fd00::3]:1",
		"FD00:0:0::0001":                "[fd00::1]:7400",
		"fe80::1%Eth0":                  "[fe80::1%Eth0]:7400",
		"[fd00::1]7400":                 "",
		"fd00::1:17400":                 "",
		"fd00:0:0:0:0:0:0:1:7400":       "",
	} {
		for _, source := range []string{list + ":/sub", "dfs://" + list + "/sub"} {
			var m mount.Args
			m.SetSource(source)
			if got, err := cli.ParseMasters(m.Masters); strings.Join(got, " ") != want || m.Subdir != "/sub" {
				t.Errorf("%s: got %q and %q, %v", source, got, m.Subdir, err)
			}
		}
	}
}

// TestIPv6InPaths checks that the brackets of an address do not make a path a pattern.
func TestIPv6InPaths(t *testing.T) {
	const at = "dfs://[fd00::1]:7400"
	r := newRig(t)
	local := r.local("f", "text")
	for _, line := range []string{
		"mkdir @/d", "mkdir -p @/d/e/f", "touchz @/d/empty", "touch @/d/touched", "put " + local + " @/d/a", "appendToFile " + local + " @/d/log",
		"cp @/d/a @/d/b", "mv @/d/b @/d/c", "ln -s a @/d/link", "cat @/d/[ac]", "ls @", "sync @/d @/copy", "rm @/d/{a,c}",
	} {
		if code, _, errOut := r.run(strings.Fields(strings.ReplaceAll(line, "@", at))...); code != 0 {
			t.Errorf("%s: %s", line, errOut)
		}
	}
	if got, want := wording.QuoteOperand(at+"/a[1]"), "'"+at+`/a\[1\]'`; got != want {
		t.Errorf("a printed command has %s, want %s", got, want)
	}
}
