package mount

import (
	"errors"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/hashicorp/go-hclog"
)

func TestLogCountsRepetitions(t *testing.T) {
	var out strings.Builder
	log, stop := countRepetitions(hclog.New(&hclog.LoggerOptions{Output: &out}))
	for inode := range 500 {
		log.Warn("cannot close a file", "inode", inode)
	}
	log.Warn("something else")
	stop()
	if got := out.String(); strings.Count(got, "\n") != repeatedLines+2 || !strings.Contains(got, "inode=499 suppressed=490") || !strings.Contains(got, "something else") {
		t.Errorf("the log is\n%s", got)
	}
}

// The log names files.
func TestLogFileIsPrivate(t *testing.T) {
	path := filepath.Join(t.TempDir(), "log")
	wantMode := func(what string, want os.FileMode) {
		t.Helper()
		info, err := os.Stat(path)
		if err != nil {
			t.Fatal(err)
		}
		if info.Mode() != want {
			t.Errorf("%s has the mode %v, want %v", what, info.Mode(), want)
		}
	}
	log, err := backgroundLog(path)
	if err != nil {
		t.Fatal(err)
	}
	wantMode("a new log", 0o600)

	if err := os.Remove(path); err != nil {
		t.Fatal(err)
	}
	if _, err := log.Write([]byte("a line\n")); err != nil {
		t.Fatal(err)
	}
	wantMode("a rotated log", 0o600)

	err = os.Chmod(path, 0o644)
	if _, openErr := backgroundLog(path); errors.Join(err, openErr) != nil {
		t.Fatal(err, openErr)
	}
	wantMode("a log of release 0.8.0", 0o640)
}
