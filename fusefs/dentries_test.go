package fusefs_test

import (
	"fmt"
	"os"
	"path/filepath"
	"sync"
	"testing"

	"golang.org/x/sys/unix"

	"dfs/internal/suite"
)

// queueDirs returns one directory as two mounts see it, with the subdirectories of a work queue.
// With attr_timeout no master asks the first mount to drop a dentry. That is the state which every
// mount reaches a few seconds after it has used a name.
func queueDirs(t *testing.T, options ...string) (here, there string) {
	t.Helper()
	suite.Long(t)
	one, _ := mountOf(t, masters(t), options...)
	two, _ := mountCluster(t)
	here = freshDir(t, one)
	for _, dir := range []string{"new", "run", "done"} {
		must(t, os.Mkdir(filepath.Join(here, dir), 0o755))
	}
	return here, filepath.Join(two, filepath.Base(here))
}

// A directory that another mount has moved can be moved on. The kernel still has a dentry for it in
// the old place, and cannot move that while it holds the lock for renames.
func TestRenameWhatAnotherMountMoved(t *testing.T) {
	for _, options := range []string{"attr_timeout", "default"} {
		t.Run(options, func(t *testing.T) {
			here, there := queueDirs(t, options)
			for i, c := range []struct {
				name     string
				from, to string // in the job's place is %s
				open     bool
			}{
				{"onwards", "run/%s", "done/%s", false},
				{"back", "run/%s", "new/%s", false},
				{"while it is open", "run/%s", "done/%s", true},
				{"onto itself", "run/%s/file", "run/%s/file", true},
				{"a directory out of it", "run/%s/sub", "done/%s", true},
			} {
				job := fmt.Sprint("/job", i)
				must(t, os.MkdirAll(here+"/new"+job+"/sub", 0o755))
				must(t, os.WriteFile(here+"/new"+job+"/file", nil, 0o644))
				from, to := here+"/"+fmt.Sprintf(c.from, job[1:]), here+"/"+fmt.Sprintf(c.to, job[1:])
				want := identity(t, here+"/new"+from[len(here+"/run"):])
				var held *os.File
				if c.open {
					var err error
					held, err = os.Open(here + "/new" + job + "/sub")
					must(t, err)
					defer held.Close()
				}
				must(t, unix.Rename(there+"/new"+job, there+"/run"+job))
				if err := unix.Rename(from, to); err != nil {
					t.Errorf("%s: %v", c.name, err)
					continue
				}
				if got := identity(t, to); got != want || from != to && identity(t, from) != 0 {
					t.Errorf("%s: the new name is inode %d, want %d; the old one is %d", c.name, got, want, identity(t, from))
				}
				if c.open {
					must(t, unix.Mkdirat(int(held.Fd()), "still usable", 0o755))
				}
			}
		})
	}
}

// Another program's renames hold the same lock.
func TestStatWhatAnotherMountMovedDuringRenames(t *testing.T) {
	here, there := queueDirs(t, "attr_timeout")
	must(t, os.MkdirAll(here+"/x/busy", 0o755))
	must(t, os.Mkdir(here+"/y", 0o755))
	stop := make(chan struct{})
	var renamer sync.WaitGroup
	defer renamer.Wait()
	defer close(stop)
	renamer.Go(func() {
		for from, to := here+"/x/busy", here+"/y/busy"; ; from, to = to, from {
			select {
			case <-stop:
				return
			default:
			}
			if err := unix.Rename(from, to); err != nil {
				t.Error(err)
				return
			}
		}
	})
	for i := range 20 {
		job := fmt.Sprint("/job", i)
		must(t, os.Mkdir(here+"/new"+job, 0o755))
		must(t, unix.Rename(there+"/new"+job, there+"/run"+job))
		if err := unix.Stat(here+"/run"+job, new(unix.Stat_t)); err != nil {
			t.Errorf("%s: %v", job, err)
		}
	}
}
