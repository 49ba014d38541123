package restore

import (
	"errors"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"dfs/internal/dfserr"
	"dfs/internal/vfs"
	"dfs/master/datadir"
	"dfs/master/kv"
)

// stateWithoutLog returns a master's directory that has only a state, at index 1.
func stateWithoutLog(t *testing.T) *vfs.Disk {
	t.Helper()
	dir := t.TempDir()
	db, err := kv.Open(filepath.Join(dir, datadir.StateDir), kv.Options{})
	if err != nil {
		t.Fatal(err)
	}
	txn := db.Begin(1)
	if err := errors.Join(txn.Set([]byte("key"), nil), txn.Commit(), db.Close()); err != nil {
		t.Fatal(err)
	}
	disk, err := vfs.OS(dir)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = disk.Close() })
	return disk
}

// TestSalvageStopsWhenItsScratchDiskIsFull checks that a lack of space for the copy is an error. It
// used to count as damage of the state, so salvage went on to an older state, or advised restoring
// a backup.
func TestSalvageStopsWhenItsScratchDiskIsFull(t *testing.T) {
	scratch := t.TempDir()
	full := kv.Options{CheckSpace: func(int64) error { return dfserr.Errorf(dfserr.ErrNoSpace, "full") }}
	_, done, lacks, err := salvageState(t.Context(), stateWithoutLog(t), scratch, full)
	if err == nil {
		t.Fatalf("salvage went on without the state: %v", errors.Join(lacks, done()))
	}
	if left, _ := os.ReadDir(scratch); !errors.Is(err, dfserr.ErrNoSpace) || len(left) > 0 {
		t.Fatalf("got %v, and %d files are left", err, len(left))
	}
}

// TestSalvageKeepsStateThatCannotBeClosed checks that a verified copy counts although the failing
// disk refuses to close the original. Salvage used to replace it with the older checkpoint.
func TestSalvageKeepsStateThatCannotBeClosed(t *testing.T) {
	disk := stateWithoutLog(t)
	unsyncable := filepath.Join(disk.Dir(), datadir.StateDir, "gen-0000000000000001", "dangling")
	if err := os.Symlink("nowhere", unsyncable); err != nil {
		t.Fatal(err)
	}
	db, done, lacks, err := salvageState(t.Context(), disk, t.TempDir(), kv.Options{})
	if err != nil {
		t.Fatal(err)
	}
	if db.Applied() != 1 || strings.Contains(lacks.Error(), "checkpoint") {
		t.Errorf("salvaged index %d, which lacks: %v", db.Applied(), lacks)
	}
	if err := done(); err != nil {
		t.Fatal(err)
	}
}
