package fleet

import (
	"testing"
	"time"

	"dfs/internal/dfs"
	"dfs/master/settings"
)

// An encode and the next decode exclude the same server from the same chunk in quick succession.
func TestLateFenceKeepsLaterExclusion(t *testing.T) {
	ex := &New(Config{Settings: settings.Default()}, time.Now()).Exclusions
	earlier := ex.Add(7, []dfs.ServerID{1})[0]
	later := ex.Add(7, []dfs.ServerID{1})[0]
	ex.Committed(earlier)
	ex.Resolved(earlier)
	if got := ex.Pending(2); len(got) != 1 || got[0] != later {
		t.Fatalf("pending exclusions: %+v, want only %+v", got, later)
	}
	ex.Resolved(later)
	if got := ex.Pending(2); len(got) != 0 {
		t.Errorf("pending exclusions: %+v, want none", got)
	}
}
