package health

import (
	"testing"
	"time"

	"dfs/client"
)

func TestSnapshots(t *testing.T) {
	failing := []client.SnapshotDir{{Path: "/a\n", Rules: []client.SnapshotRule{{Every: time.Minute, Failure: "disk\x1b full"}}}}
	for want, r := range map[string]*client.SnapshotReport{
		"":                             {Snapshots: 3},
		"2 snapshot schedules failing": {FailingRules: 2},
		`1 snapshot schedule failing ("/a\n" every 1m0s: "disk\x1b full")`: {FailingRules: 1, Failing: failing},
	} {
		var v Verdict
		got := ""
		if v.snapshots(&client.ClusterReport{Snapshots: r}); v.Status == Warning {
			got = v.Problems[0].What
		}
		if got != want {
			t.Errorf("got %q, want %q", got, want)
		}
	}
}
