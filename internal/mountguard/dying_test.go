package mountguard

import (
	"errors"
	"os"
	"strings"
	"testing"
)

func TestStuck(t *testing.T) {
	for _, tc := range []struct {
		pending, file, dir string
		want               bool
	}{
		{"256", "/dev/fuse", "/mnt/dfs", true},
		{"0", "/dev/fuse", "/mnt/dfs", false},
		{"256", "/dev/null", "/mnt/dfs", false},
		{"256", "/dev/fuse", "/mnt/dfs2", false},
	} {
		proc := t.TempDir()
		thread := proc + "/7/task/8"
		if err := errors.Join(
			os.MkdirAll(thread+"/fd", 0o700), os.Symlink(tc.file, thread+"/fd/3"),
			os.WriteFile(thread+"/stat", []byte("8 (dfs) D "+strings.Repeat("0 ", 27)+tc.pending), 0o600),
			os.WriteFile(thread+"/cmdline", []byte("dfs\x00mount\x00"+tc.dir+"\x00"), 0o600),
		); err != nil {
			t.Fatal(err)
		}
		if got := Stuck(proc, "/mnt/dfs"); got != tc.want {
			t.Errorf("%+v: got %v", tc, got)
		}
	}
}
