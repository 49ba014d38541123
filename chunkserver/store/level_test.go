package store

import (
	"testing"

	"dfs/internal/dfs"
	"dfs/internal/vfs"
	"dfs/internal/vfs/vfstest"
)

// Release 0.4.0 opened disks with fragments, and served them as replicas.
func TestFragmentsRaiseTheLayout(t *testing.T) {
	fsys := formatted(t, vfstest.NewMem())
	s := openStore(t, fsys, testOptions())
	want := func(layout int, level uint32) Identity {
		t.Helper()
		id, got, err := readIdentity(Disk{FS: fsys})
		if err != nil || got != layout || s.MasterLevel() != level {
			t.Errorf("layout %d and level %d, want %d and %d; error %v", got, s.MasterLevel(), layout, level, err)
		}
		return id
	}
	id := want(filesLayout, 0)
	must(t, storeFragment(s, testStripe, 5, fill(1, dfs.BlockSize), false))
	want(fragmentsLayout, dfs.LevelPolicies)

	must(t, s.Close())
	must(t, vfs.WriteFile(fsys, identityFile, id.encode(filesLayout), 0o644)) // as release 0.5.0 leaves it
	s = openStore(t, fsys, testOptions())
	want(fragmentsLayout, dfs.LevelPolicies)
}
