package fusefs_test

import (
	"bytes"
	"compress/gzip"
	"errors"
	"flag"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/zeebo/xxh3"
	"golang.org/x/sys/unix"

	"dfs/client"
	"dfs/fusefs"
	"dfs/internal/statefile"
	"dfs/internal/statefile/saved"
	"dfs/testcluster"
)

var keepMountState = flag.Bool("keep-mount-state", false, "TestStoredMountState first records the state files of the current version (needs root)")

// storedStates has VERSION.gz and VERSION-export.gz, which real mounts have written, and for each a
// text with what a worker knows after it has read the file.
const storedStates = "../internal/releasetest/testdata/mount-state/"

func listedNames() (names []string) {
	for i := range 20 {
		names = append(names, fmt.Sprintf("name%02d", i))
	}
	return names
}

// A worker must be able to continue from the state file of any earlier release.
func TestStoredMountState(t *testing.T) {
	current := fmt.Sprint(storedStates, statefile.Version)
	if *keepMountState {
		t.Run("record", func(t *testing.T) { recordState(t, current+".gz") })
		t.Run("record export", func(t *testing.T) { recordState(t, current+"-export.gz", "export") })
	}
	stored, err := filepath.Glob(storedStates + "*.gz")
	must(t, err)
	if _, err := os.Stat(current + ".gz"); err != nil {
		t.Fatalf("%v; record it with -keep-mount-state", err)
	}
	cluster, err := testcluster.Start(t.Context(), testcluster.Config{Dir: t.TempDir(), Client: func(c *client.Config) { c.CacheNames = true }})
	must(t, err)
	defer cluster.Close()
	for _, path := range stored {
		name := strings.TrimSuffix(path, ".gz")
		t.Run(filepath.Base(name), func(t *testing.T) {
			c, err := cluster.Client(t.Context(), filepath.Base(name))
			must(t, err)
			defer c.Close()
			got := fusefs.DescribeState(t, readState(t, path), c, strings.HasSuffix(name, "-export"), listedNames())
			if *keepMountState && strings.TrimSuffix(name, "-export") == current {
				must(t, os.WriteFile(name+".txt", []byte(got), 0o644))
			}
			if want, err := os.ReadFile(name + ".txt"); err != nil || got != string(want) {
				t.Errorf("a worker reads:\n%s\nbut the file means (%v):\n%s", got, err, want)
			}
		})
	}
}

func readState(t *testing.T, path string) *statefile.File {
	compressed, err := os.ReadFile(path)
	must(t, err)
	in, err := gzip.NewReader(bytes.NewReader(compressed))
	must(t, err)
	content, err := io.ReadAll(in)
	must(t, err)
	state, err := statefile.FromBytes(content)
	must(t, err)
	return state
}

// recordState stores the state file of a paused mount that has something in every table.
func recordState(t *testing.T, path string, options ...string) {
	other, _ := mountCluster(t)
	s := newScene(t, other, options...)
	s.kill()
	for _, dir := range []string{"listed", "new/job/a", "run", "removed"} {
		s.must(os.MkdirAll(s.here+"/"+dir, 0o751))
	}
	for _, name := range listedNames() {
		s.must(os.WriteFile(s.there+"/listed/"+name, nil, 0o644))
	}
	c, err := client.Dial(t.Context(), client.Config{Masters: strings.Split(masters(t), ","), LoginDir: t.TempDir()})
	s.must(err)
	defer c.Close()
	_, err = c.CreateSnapshot(t.Context(), "/"+filepath.Base(s.here), "s")
	s.must(err)
	s.open(".snapshot/s/listed/name00", os.O_RDONLY)
	_, err = s.open("listed", os.O_RDONLY).ReadDir(1)
	s.must(err)
	s.open("removed", os.O_RDONLY)
	s.must(errors.Join(os.Chown(s.here+"/removed", alice, team), os.Remove(s.here+"/removed")))
	s.open("appended", os.O_CREATE|os.O_WRONLY|os.O_APPEND)
	s.open("unsent", os.O_CREATE|os.O_RDWR)
	s.open("", os.O_RDWR|unix.O_TMPFILE)
	holder, waiter := s.locker(s.here), s.locker(s.here)
	holder.do("ok", "set f w 0 10")
	holder.do("ok", "flock f ex nb")
	waiter.block("flock f ex")
	s.awaitRunning(1)
	s.restart() // The wait is resent, and so gets a record.
	s.awaitRunning(1)
	dir, unsent := identity(t, s.here+"/listed"), identity(t, s.here+"/unsent")
	s.open("new/job/a", os.O_RDONLY)
	s.must(os.Rename(s.there+"/new/job", s.there+"/run/job"))
	s.must(unix.Rename(s.here+"/run/job/a", s.here+"/run/job/b")) // through a stand-in
	s.trap("pause.copy", 1)
	s.restart()
	content, err := os.ReadFile(s.traps + "/state")
	s.must(errors.Join(err, os.Remove(s.traps+"/state")))
	state, err := statefile.FromBytes(content)
	s.must(err)

	// Only a limited login, a fault or `dfs mount` itself would write these records.
	state.Table(statefile.Permits).Add(dir, 0x0123456789abcdef)
	state.Table(statefile.Unsent).Add(unsent)
	state.Table(statefile.LostChanges).Add(dir, saved.Code(client.ErrNameQuota))
	state.Table(statefile.LostFiles).Add(1<<20, saved.Code(client.ErrNoSpace))
	state.Table(statefile.Origin).Add(1, 0x1122334455667788, xxh3.HashString("client/host"))

	var compressed bytes.Buffer
	out := gzip.NewWriter(&compressed)
	_, err = out.Write(state.Bytes())
	s.must(errors.Join(err, out.Close(), os.MkdirAll(storedStates, 0o755)))
	s.must(os.WriteFile(path, compressed.Bytes(), 0o644))
}
