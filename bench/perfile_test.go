package main

import "testing"

func TestParseMasterWork(t *testing.T) {
	const calls = `# TYPE dfs_rpc_duration_seconds histogram
dfs_rpc_duration_seconds_bucket{code="ok",method="Open",le="+Inf"} 7
dfs_rpc_duration_seconds_sum{code="ok",method="Open"} 0.5
dfs_rpc_duration_seconds_count{code="ok",method="Open"} 7
dfs_rpc_duration_seconds_count{code="ok",method="AcquireLease"} 3
`
	got, err := parseMasterWork(calls + "dfs_master_applied_index 1.2e+06\n")
	if want := (masterWork{Calls: 10, Commits: 1_200_000}); err != nil || got != want {
		t.Errorf("got %+v, %v; want %+v", got, err, want)
	}
	if _, err := parseMasterWork(calls); err == nil {
		t.Error("metrics without the applied index were accepted")
	}
}
