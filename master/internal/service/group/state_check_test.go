package group

import (
	"maps"
	"slices"
	"strings"
	"testing"

	dfsv1 "dfs/proto/dfs/v1"
)

func TestDiffering(t *testing.T) {
	type records = map[string]*dfsv1.MasterRecord
	from := func(others ...string) *dfsv1.MasterRecord { return &dfsv1.MasterRecord{Differs: others} }
	for name, c := range map[string]struct {
		records records
		want    string
	}{
		"all agree":             {records{"a": from(), "b": from(), "c": from()}, ""},
		"two against one":       {records{"a": from("c"), "b": from("c"), "c": from("a", "b")}, "c"},
		"only two compared":     {records{"a": from("c"), "b": from(), "c": from()}, "a c"},
		"all differ":            {records{"a": from("b", "c"), "b": from("a", "c"), "c": from("a", "b")}, "a b c"},
		"the third has left":    {records{"a": from("c"), "b": from("c"), "d": from()}, ""},
		"the other was removed": {records{"a": from("c"), "b": from(), "c": {Removed: true, Differs: []string{"a"}}}, ""},
	} {
		if got := strings.Join(slices.Sorted(maps.Keys(differing(c.records))), " "); got != c.want {
			t.Errorf("%s: %q differ, want %q", name, got, c.want)
		}
	}
}
