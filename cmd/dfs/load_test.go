package main

import (
	"strings"
	"testing"
	"time"

	"dfs/client"
)

func TestReportShowsLoad(t *testing.T) {
	r := newRig(t)
	r.staged.report = healthy(r.now, 2)
	if out := r.ok("admin", "report"); strings.Contains(out, "Load") {
		t.Errorf("of a master that does not count:\n%s", out)
	}
	p := &r.staged.report
	load := client.Load{Read: 3 << 20, Copied: 1 << 20, SmallWrite: client.Times{PerSecond: 2, Median: 3100 * time.Microsecond, P99: 19 * time.Millisecond}}
	p.Load = &client.ClusterLoad{
		Load: load, Looks: 12.5, Changes: 1,
		Clients: []client.ClientLoad{{Name: "client/ws1", Calls: 13.5, Read: 3 << 20}},
		Refused: []client.Refusal{{Reason: "no_space", PerSecond: 0.5, Total: 9}, {Reason: "busy", Total: 1}},
	}
	p.Servers[1].Load, p.Moves, p.Totals.Free = &client.Load{Written: 2048}, client.Moves{Repair: 60 << 20, Drain: 30 << 20}, 105<<30
	p.Policies.CodingBytes, p.Policies.CodingRate = 600<<20, 2<<20
	p.UsedByDay = []client.DayUsed{{At: r.now.Add(-24 * time.Hour)}, {At: r.now, Used: 1 << 30}}
	for flag, wanted := range map[string][]string{
		"--live": {
			"Load: 3 MiB/s read, 0 B/s written, 1 MiB/s copied; median small write latency 3.1 ms, 99th percentile latency 19.0 ms\n" +
				"Calls to the master: 12.5 reads and 1.0 changes per second\nBusiest clients: client/ws1 (3 MiB/s, 13.5 calls/s)\nRefused: no_space 0.5/s\n" +
				"Left to copy: 90 MiB, in about 1m30s\nLeft to code: 600 MiB at 2 MiB/s, in about 5m0s\nGrowth: 1 GiB a day, full in 105 days\n",
			"Load: 0 B/s read, 2 KiB/s written, 0 B/s copied\n",
		},
		"--json": {`"small_write_median_ms":3.1`, `"name":"client/ws1"`, `"full_in_days":105`, `"drain_bytes":31457280`, `"written_bytes_per_second":2048`},
	} {
		out := r.ok("admin", "report", flag)
		for _, want := range wanted {
			if !strings.Contains(out, want) {
				t.Errorf("no %q in\n%s", want, out)
			}
		}
	}
}
