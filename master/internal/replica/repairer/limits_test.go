package repairer

import (
	"testing"

	"dfs/master/settings"
)

func TestOnlyUnsetLimitsGrowWithTheDisks(t *testing.T) {
	for _, tc := range []struct {
		set             settings.Records
		budgets, copies int
		perDisk         bool
	}{
		{nil, 0, 32, true},
		{nil, 1200, 400, true},
		{nil, 3200, maxDefaultCopies, true},
		{settings.Records{"repair_copies": {Value: "32"}}, 1200, 32, true},
		{settings.Records{"repair_copies_per_server": {Value: "2"}}, 1200, 400, false},
	} {
		v, err := tc.set.Values(settings.Default())
		if l := limits(&v, 100, tc.budgets); err != nil || l.Copies != tc.copies || l.PerDisk != tc.perDisk {
			t.Errorf("%+v: got %+v, %v", tc, l, err)
		}
	}
}
