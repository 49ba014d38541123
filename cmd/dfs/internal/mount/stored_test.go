package mount

import (
	"bytes"
	"compress/gzip"
	"errors"
	"flag"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"reflect"
	"testing"
	"time"

	"github.com/zeebo/xxh3"

	"dfs/internal/mountguard"
	"dfs/internal/statefile"
)

var keepMountState = flag.Bool("keep-mount-state", false, "TestStoredMountSettings first records the settings of the current version")

// storedStates has the settings and state files that guards of earlier releases hold.
const storedStates = "../../../../internal/releasetest/testdata/mount-state/"

func TestStoredMountSettings(t *testing.T) {
	want := settings{
		Masters: []string{"m1:7000", "m2:7000"}, Source: "--masters", Subdir: "/projects", Dir: "/mnt/dfs",
		Options: []string{"ro,dirsync", "attr_timeout=2s,of_a_later_release"}, Sloppy: true, Background: true, LogFile: "/var/log/dfs.log",
	}
	if *keepMountState {
		encoded, err := encodeSettings(want, nil)
		if err := errors.Join(err, os.WriteFile(fmt.Sprint(storedStates, statefile.Version, ".json"), append(encoded, '\n'), 0o644)); err != nil {
			t.Fatal(err)
		}
	}
	for path, encoded := range stored(t, "*.json") {
		got, m, err := decodeSettings(encoded)
		if err != nil || !reflect.DeepEqual(got, want) {
			t.Fatalf("%s: %+v, %v", path, got, err)
		}
		if m.Masters != "m1:7000,m2:7000" || !m.Opts.ReadOnly || !m.syncNames || m.Opts.AttrTimeout != 2*time.Second {
			t.Errorf("%s means %+v", path, m)
		}
	}
}

// TestStoredMountState in fusefs records the files, and checks their other tables.
func TestStoredMountOrigin(t *testing.T) {
	for path, compressed := range stored(t, "*.gz") {
		in, err := gzip.NewReader(bytes.NewReader(compressed))
		if err != nil {
			t.Fatal(err)
		}
		content, err := io.ReadAll(in)
		state, stateErr := statefile.FromBytes(content)
		if err := errors.Join(err, stateErr); err != nil {
			t.Fatalf("%s: %v", path, err)
		}
		all := originTable(&mountguard.Worker{State: state}).Records()
		if len(all) != 1 || all[0].Key() != 1 || all[0].Get(0) != 0x1122334455667788 || all[0].Get(1) != xxh3.HashString("client/host") {
			t.Errorf("%s does not say what is mounted", path)
		}
	}
}

// stored returns the content of the files that match a pattern, by their paths.
func stored(t *testing.T, pattern string) map[string][]byte {
	paths, err := filepath.Glob(storedStates + pattern)
	if len(paths) == 0 {
		t.Fatalf("nothing matches %s%s (%v)", storedStates, pattern, err)
	}
	files := map[string][]byte{}
	for _, path := range paths {
		if files[path], err = os.ReadFile(path); err != nil {
			t.Fatal(err)
		}
	}
	return files
}
