package flaw

import (
	"testing"

	dfsv1 "dfs/proto/dfs/v1"
)

func TestOf(t *testing.T) {
	for log, want := range map[*dfsv1.ReplicaState]Set{
		nil:                                NotValid,
		{State: "valid"}:                   0,
		{State: "copying"}:                 NotValid,
		{State: "corrupt"}:                 NotValid | Corrupt,
		{State: "valid", Unusable: true}:   NotValid | Corrupt | Unusable,
		{State: "valid", DiskFailed: true}: ReadOnly,
		{State: "valid", Old: true}:        Stale,
		{State: "valid", Torn: true}:       Torn,
		{State: "valid", Discarded: true}:  Discarded,
	} {
		if got := Of(log); got != want {
			t.Errorf("%v has the flaws %07b, want %07b", log, got, want)
		}
	}
}
