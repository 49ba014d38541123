package kv

import (
	"bytes"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"testing"

	"github.com/dgraph-io/badger/v4/table"

	"dfs/internal/dfserr"
)

// level returns n tables of so many MiB each, which divide the keys 0 to 9999 among them.
func level(level, n int, mib int64) (tables []tableInfo) {
	for i := range n {
		tables = append(tables, tableInfo{
			level: level, bytes: mib << 20, first: fmt.Appendf(nil, "%04d", 10000*i/n), last: fmt.Appendf(nil, "%04d", 10000*(i+1)/n-1),
		})
	}
	return tables
}

func TestCompactionBytes(t *testing.T) {
	closed := slices.Concat(level(5, 100, 2), level(6, 500, 2))
	for i := range closed {
		closed[i].first, closed[i].last = nil, nil
	}
	for _, c := range []struct {
		name   string
		tables []tableInfo
		mib    int64
	}{
		{"empty", nil, 0},
		{"only level 0", level(0, 7, 12), 84},
		{"the last level is the base", slices.Concat(level(0, 2, 12), level(6, 100, 1)), 124},
		{"a large last level is not rewritten", slices.Concat(level(0, 2, 12), level(6, 1000, 30)), 24},
		{"a base level below its target", slices.Concat(level(0, 2, 12), level(5, 50, 1), level(6, 500, 2)), 74},
		{"a base level near its target", slices.Concat(level(0, 2, 12), level(5, 100, 1), level(6, 500, 2)), 124 + 11},
		{"one table spans the next level", slices.Concat(level(5, 1, 128), level(6, 500, 2)), 2 * 1128},
		{"a new base level is empty", slices.Concat(level(0, 1, 12), level(5, 100, 2), level(6, 1000, 3)), 12},
		{"unknown keys", closed, 200 + 26},
	} {
		if got := compactionBytes(c.tables, Options{}.withDefaults()); got != c.mib<<20 {
			t.Errorf("%s: %d MiB, want %d", c.name, got>>20, c.mib)
		}
	}
}

// TestFloorFollowsTheReserve checks the limits of a disk as the reserve grows, and that the ballast
// grows to match, so that deleting it from a full disk always reaches the floor.
func TestFloorFollowsTheReserve(t *testing.T) {
	const minFree = 16 << 20
	for _, c := range []struct{ reserve, floor, required int64 }{
		{0, 2 << 20, 20 << 20},
		{1 << 19, 2 << 20, 20 << 20},
		{5 << 19, 4 << 20, 20 << 20},
		{37 << 19, 20 << 20, 28 << 20},
	} {
		dir, free := t.TempDir(), int64(1<<40)
		s, err := NewSpace(dir, SpaceOptions{
			MinFree: minFree, Ballast: minFree / 8, Reserve: c.reserve, Usage: func() (int64, int64, error) { return 1 << 40, free, nil },
		})
		must(t, err)
		ballast, err := os.Stat(filepath.Join(dir, ballastFile))
		must(t, err)
		atNextStart := c.floor
		if c.reserve > smallReserve {
			atNextStart += ballastSlack
		}
		if ballast.Size() < atNextStart || c.floor == minFree/8 && ballast.Size() != c.floor || s.RequiredFree() != c.required {
			t.Errorf("reserve %d: the ballast has %d bytes, and %d must be free", c.reserve, ballast.Size(), s.RequiredFree())
		}
		for at, want := range map[int64]error{c.floor: nil, c.floor - 1: dfserr.ErrNoSpace} {
			free = at
			s.refresh(0)
			if err := loadError(&s.out); !errors.Is(err, want) {
				t.Errorf("reserve %d, free %d: %v", c.reserve, at, err)
			}
		}
	}
}

// TestBallastReturns deletes the ballast in an emergency. The next emergency needs one too.
func TestBallastReturns(t *testing.T) {
	dir, free := t.TempDir(), int64(1<<40)
	s, err := NewSpace(dir, SpaceOptions{Ballast: 1 << 20, Usage: func() (int64, int64, error) { return 1 << 40, free, nil }})
	must(t, err)
	path := filepath.Join(dir, ballastFile)
	must(t, os.Remove(path))
	for _, free = range []int64{700 << 20, 2 << 30} {
		s.ballastAt = s.ballastAt.Add(-ballastEvery)
		if s.refresh(0); exists(path) != (free > 1<<30) {
			t.Errorf("with %d MiB free, the ballast exists: %v", free>>20, exists(path))
		}
	}
}

// On ZFS, fallocate only sets the length, and deleting such a ballast would free nothing.
func TestBallastHasBlocks(t *testing.T) {
	const size = 4 << 20
	for name, fallocate := range map[string]func(*os.File, int64) error{
		"sparse":      (*os.File).Truncate,
		"unsupported": func(*os.File, int64) error { return errors.ErrUnsupported },
	} {
		for _, leftSparse := range []bool{false, true} {
			dir := t.TempDir()
			path := filepath.Join(dir, ballastFile)
			if leftSparse {
				must(t, os.WriteFile(path, nil, 0o600))
				must(t, os.Truncate(path, size))
			}
			_, err := NewSpace(dir, SpaceOptions{Ballast: size, Usage: func() (int64, int64, error) { return 1 << 40, 1 << 40, nil }, fallocate: fallocate})
			must(t, err)
			data, err := os.ReadFile(path)
			must(t, err)
			if zeros := bytes.Count(data, []byte{0}); len(data) != size || zeros > size/100 {
				t.Errorf("%s, left sparse: %t: the ballast has %d bytes, of which %d are zeros", name, leftSparse, len(data), zeros)
			}
		}
	}
}

// TestUnfinishedTablesAreRemoved checks that the tables of an interrupted compaction do not count
// against the free space at a start.
func TestUnfinishedTablesAreRemoved(t *testing.T) {
	dir := t.TempDir()
	db := mustOpen(t, dir, small)
	must(t, writeNoise(db, 1000))
	unfinished := table.NewFilename(99, db.gen.path)
	must(t, db.Close())
	must(t, os.WriteFile(unfinished, []byte("half a table"), 0o600))
	reserve, err := RemoveUnfinished(dir)
	must(t, err)
	if exists(unfinished) || reserve < 1000<<10 || reserve > 1100<<10 {
		t.Errorf("the table exists: %v; the reserve is %d bytes", exists(unfinished), reserve)
	}
	db = mustOpen(t, dir, small)
	defer db.Close()
	must(t, db.VerifyHash(t.Context()))
	if got := db.Reserve(); got < reserve*99/100 || got > reserve*101/100 {
		t.Errorf("the reserve is %d bytes when open, and was %d", got, reserve)
	}
}
