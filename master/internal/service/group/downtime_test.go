package group

import (
	"os"
	"path/filepath"
	"slices"
	"testing"
	"time"

	"dfs/internal/dfs"
	"dfs/master/internal/term"
	dfsv1 "dfs/proto/dfs/v1"
)

func TestDowntimeFile(t *testing.T) {
	dir, want := t.TempDir(), term.Downtime{{From: time.Unix(1, 2), To: time.Unix(3, 4)}, {From: time.Unix(5, 6), To: time.Unix(7, 8)}}
	if ranAt, got, err := readDowntime(dir); ranAt.UnixNano() != 0 || got != nil || err != nil {
		t.Errorf("without a file: %v, %v, %v", ranAt, got, err)
	}
	if err := writeDowntime(dir, time.Unix(9, 10), want); err != nil {
		t.Fatal(err)
	}
	if ranAt, got, err := readDowntime(dir); !ranAt.Equal(time.Unix(9, 10)) || !slices.Equal(got, want) || err != nil {
		t.Errorf("read %v, %v, %v", ranAt, got, err)
	}
	if err := os.Truncate(filepath.Join(dir, downtimeFile), 36); err != nil {
		t.Fatal(err)
	}
	if ranAt, got, err := readDowntime(dir); ranAt.UnixNano() != 0 || got != nil || err == nil {
		t.Errorf("from a damaged file: %v, %v, %v", ranAt, got, err)
	}
}

func TestJustRestored(t *testing.T) {
	at := time.Date(2027, 1, 1, 0, 0, 0, 0, time.UTC)
	earlier, later := dfs.ClockIndex(at.AddDate(0, -1, 0)), dfs.ClockIndex(at.Add(time.Hour))
	ahead := earlier + 4*dfs.RestoreStep
	for name, c := range map[string]struct {
		jumped, index dfs.Index
		want          bool
	}{
		"never":                                 {0, 1e9, false},
		"just now":                              {0, later, true},
		"long ago, by an earlier release":       {0, earlier + 1e9, false},
		"long ago":                              {earlier + 1, earlier + 1e9, false},
		"long ago, and just now":                {earlier + 1, later, true},
		"to an index ahead of the clock":        {ahead + 1, ahead + 1e9, false},
		"to an index ahead of it, and just now": {ahead + 1, ahead + dfs.RestoreStep, true},
	} {
		if got := justRestored(&dfsv1.ClockRecord{TimeNs: at.UnixNano(), JumpedIndex: uint64(c.jumped)}, c.index); got != c.want {
			t.Errorf("%s: %v", name, got)
		}
	}
}
