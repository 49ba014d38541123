package audit

import (
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"testing"

	"github.com/hashicorp/go-hclog"
)

// count returns the number of event lines in a log, and the number that it reports as lost. Each
// line must be complete.
func count(t *testing.T, name string) (there, missing int64) {
	t.Helper()
	text, err := os.ReadFile(name)
	if err != nil {
		t.Fatal(err)
	}
	for line := range strings.Lines(string(text)) {
		f := fields(t, line)
		if n, err := strconv.ParseInt(f["missing"], 10, 64); err == nil {
			missing += n
		} else if len(f) == 10 {
			there++
		} else {
			t.Errorf("neither an event nor a count: %q", line)
		}
	}
	return there, missing
}

// A master that was restored on a new machine did not start.
func TestOpenCreatesTheDirectory(t *testing.T) {
	dir := filepath.Join(t.TempDir(), "new", "audit")
	l, err := Open(Config{File: filepath.Join(dir, "audit.log"), Tree: newTree(), Logger: hclog.NewNullLogger()})
	if err != nil {
		t.Fatal(err)
	}
	defer l.Close()
	if info, err := os.Stat(dir); err != nil || info.Mode().Perm() != 0o700 {
		t.Errorf("the directory is %v, %v", info, err)
	}
}

func TestOpenFails(t *testing.T) {
	dir := t.TempDir()
	for _, name := range []string{dir, filepath.Join(os.DevNull, "audit.log")} {
		if l, err := Open(Config{File: name, Tree: newTree(), Logger: hclog.NewNullLogger()}); err == nil {
			t.Errorf("%s was opened", name)
			_ = l.Close()
		} else if !strings.Contains(err.Error(), name) {
			t.Errorf("%s: %v", name, err)
		}
	}
}
