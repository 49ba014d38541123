package health

import (
	"testing"

	"dfs/client"
)

func TestQuotas(t *testing.T) {
	fullest := []client.Quota{
		{Path: "/a\n", NameLimit: 10, Names: 11, SpaceLimit: 100, Space: 1},
		{Path: "/b", NameLimit: client.NoLimit, Names: 7, SpaceLimit: 1000, Space: 999},
	}
	for want, r := range map[string]*client.ClusterReport{
		"":                           {},
		"1 quota at least 90 % full": {QuotasNearlyFull: 1},
		`2 quotas at least 90 % full ("/a\n" at 110 % of its names, "/b" at 99 % of its space)`: {QuotasNearlyFull: 2, FullestQuotas: fullest},
	} {
		var v Verdict
		got := ""
		if v.quotas(r); v.Status == Warning {
			got = v.Problems[0].What
		}
		if got != want {
			t.Errorf("got %q, want %q", got, want)
		}
	}
}
