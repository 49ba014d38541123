package daemon

import (
	"testing"

	"dfs/internal/dfs"
)

func TestGCPercent(t *testing.T) {
	for live, want := range map[int64]int{0: 300, 100 * dfs.MiB: 300, 512 * dfs.MiB: 100, dfs.GiB: 50, 64 * dfs.GiB: 50} {
		if got := gcPercent(live); got != want {
			t.Errorf("gcPercent(%d) = %d, want %d", live, got, want)
		}
	}
}
