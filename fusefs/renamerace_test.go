package fusefs_test

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"sync"
	"testing"

	"dfs/internal/suite"

	"golang.org/x/sys/unix"
)

// Exactly one rename of a file into another directory succeeds, even if two mounts move it to the
// same name at once.
func TestRenameHasOneWinner(t *testing.T) {
	suite.Long(t)
	const jobs = 300
	one, _ := mountCluster(t)
	two, _ := mountCluster(t)
	dir := freshDir(t, one)
	dirs := []string{dir, filepath.Join(two, filepath.Base(dir))}
	for _, name := range []string{"queue", "claimed"} {
		if err := os.Mkdir(filepath.Join(dir, name), 0o755); err != nil {
			t.Fatal(err)
		}
	}
	for i := range jobs {
		name := filepath.Join(dir, "queue", fmt.Sprint(i))
		if i%2 == 0 {
			if err := os.WriteFile(name, nil, 0o644); err != nil {
				t.Fatal(err)
			}
		} else if err := os.Mkdir(name, 0o755); err != nil {
			t.Fatal(err)
		}
	}
	for i := range jobs {
		var errs [2]error
		var both sync.WaitGroup
		for m, dir := range dirs {
			both.Go(func() {
				errs[m] = unix.Rename(filepath.Join(dir, "queue", fmt.Sprint(i)), filepath.Join(dir, "claimed", fmt.Sprint(i)))
			})
		}
		both.Wait()
		if won := errs[0] == nil; won == (errs[1] == nil) || !errors.Is(errors.Join(errs[:]...), unix.ENOENT) {
			t.Errorf("job %d: %v and %v, want one nil and one ENOENT", i, errs[0], errs[1])
		}
	}
}
