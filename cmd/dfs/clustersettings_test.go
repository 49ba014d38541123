package main

import (
	"strings"
	"testing"
	"time"

	"dfs/client"
)

func TestSettings(t *testing.T) {
	r := newRig(t)
	since := time.Date(2026, 12, 21, 7, 43, 39, 0, time.UTC)
	r.env.Zone = time.UTC
	r.staged.settings = []client.Setting{
		{Name: "fence", Value: "auto", Default: "auto", Allowed: "auto, process or lease", Usage: "when"},
		{
			Name: "dead_after", Value: "2m0s", Default: "1m0s", Allowed: "1s to 8760h", Usage: "silence", IsSet: true,
			Configured: "2m0s", ConfiguredIn: "/etc/dfs/master.toml",
		},
		{
			Name: "min_replicas", Value: "3", Default: "2", Allowed: "1 to 16", Usage: "fewest", IsSet: true,
			SetBy: "admin/ann", Since: since, Configured: "1", ConfiguredIn: "--min-replicas",
		},
	}
	const fence, dead = "fence = auto  # default\n    when; auto, process or lease\n", "dead_after = 2m0s  # /etc/dfs/master.toml; default 1m0s\n    silence; 1s to 8760h\n"
	r.staged.report = healthy(r.now, 4)
	r.staged.report.MinReplicas = 5
	for _, c := range []struct {
		args, out, errOut string
		code              int
	}{
		{"", fence + dead +
			"min_replicas = 3  # set by admin/ann on 2026-12-21 07:43:39; default 2; 1 in --min-replicas is overridden\n    fewest; 1 to 16\n", "", 0},
		{
			"reset Min-Replicas", "min_replicas = 2  # default; 1 in --min-replicas is overridden\n    fewest; 1 to 16\n",
			"A write never waits for more replicas than its file has. New files have 3", 0,
		},
		{
			"--json set fence=lease",
			`{"allowed":"auto, process or lease","configured":"","configured_in":"","default":"auto","is_set":true,"meaning":"when","name":"fence","set_by":"admin/ann","value":"lease"}` + "\n",
			"", 0,
		},
		{"set ded=1", "", `settings: no setting is called "ded"` + "\n", 1},
		{"set", "", "-settings: set: specify at least one setting\n", 255},
		{"set fence", "", "-settings: set fence: expected NAME=VALUE\n", 255},
		{"set fence=", "", "-settings: set fence=: the value is missing; to restore the default, run 'dfs admin settings reset fence'\n", 255},
		{"set fence=auto FENCE=lease", "", "-settings: fence is given twice\n", 255},
		{"reset fence=auto", "", "-settings: reset fence=auto: expected a name without a value\n", 255},
		{"get fence", "", "-settings: unknown action get: expected set or reset\n", 255},
	} {
		code, out, errOut := r.run(append([]string{"admin", "settings"}, strings.Fields(c.args)...)...)
		if code != c.code || out != c.out || !strings.HasPrefix(errOut, c.errOut) {
			t.Errorf("settings %s: exit %d\n%s%s", c.args, code, out, errOut)
		}
	}
}
