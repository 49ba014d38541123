package session

import (
	"slices"
	"testing"
	"time"

	"dfs/internal/bubble"
	"dfs/internal/dfs"
)

// Expired skips most checks, and still finds each session at the first check after its deadline. It
// finds a revived session again.
func TestExpiredAtFirstCheck(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		const checksPerTTL, renewedUntil = 16, 20
		table := NewTable(checksPerTTL*time.Second, func(_, _ []dfs.InodeID) {})
		table.Load(map[dfs.SessionID]string{1: "", 2: ""})
		want := map[int][]dfs.SessionID{
			checksPerTTL + 1: {1}, checksPerTTL + 2: {1}, 5 + checksPerTTL + 1: {3}, renewedUntil + checksPerTTL + 1: {2},
		}
		for check := 1; check <= 4*checksPerTTL; check++ {
			<-time.After(table.CheckEvery())
			if check <= renewedUntil {
				if err := table.Renew(2); err != nil {
					t.Fatal(err)
				}
			}
			if got := table.Expired(time.Now()); !slices.Equal(got, want[check]) {
				t.Fatalf("check %d finds %v, want %v", check, got, want[check])
			}
			switch check {
			case 5:
				table.Add(3, "")
			case checksPerTTL + 1:
				table.Revive(1)
			}
		}
	})
}
