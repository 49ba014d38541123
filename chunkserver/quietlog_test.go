package chunkserver

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/hashicorp/go-hclog"

	"dfs/internal/bubble"
	"dfs/internal/dfserr"
)

func TestQuietLog(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		var out strings.Builder
		failed := false
		q := newQuietLog(hclog.New(&hclog.LoggerOptions{Output: &out}), func() bool { return failed })
		want := func(what string, lines int, text string) {
			t.Helper()
			if got := out.String(); strings.Count(got, "\n") != lines || !strings.Contains(got, text) {
				t.Errorf("%s: want %d lines with %q, got\n%s", what, lines, text, got)
			}
			out.Reset()
			time.Sleep(quietWindow)
		}
		for range 20 {
			q.Warn("same")
		}
		want("healthy disks", 20, "same")
		for range 20 {
			q.Warn("peer", "error", dfserr.Errorf(dfserr.ErrDiskFailed, "disk of another server"))
		}
		want("a failed disk elsewhere", 1, "peer")
		failed = true
		for i := range 20 {
			q.Warn(fmt.Sprint("message ", i))
		}
		for i := range 3 {
			q.Error("condemned", "disk", i)
		}
		want("a failed disk here", quietLines, "disk=1")
		q.Warn("peer")
		want("a minute later", 1, "suppressed=19")
	})
}
