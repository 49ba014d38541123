package admin

import (
	"slices"
	"testing"

	"dfs/internal/suite"
	dfsv1 "dfs/proto/dfs/v1"
)

// A new field of Load reaches the report, unless this test lists it.
func TestReportKeepsTheLoadOfAServer(t *testing.T) {
	full := &dfsv1.Load{}
	suite.Fill(full)
	if lost, want := suite.ZeroFields(withoutLists(full)), []string{"SmallWriteBuckets", "Refused", "Clients"}; !slices.Equal(lost, want) {
		t.Errorf("the report lacks %q, want %q", lost, want)
	}
	if lost := suite.ZeroFields(full); len(lost) > 0 {
		t.Errorf("the leader's own record has lost %q", lost)
	}
}
