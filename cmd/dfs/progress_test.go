package main

import (
	"strings"
	"testing"
	"time"

	"dfs/cmd/dfs/internal/cli"
	"dfs/cmd/dfs/internal/shell"
	"dfs/cmd/dfs/internal/transfer"
	"dfs/internal/bubble"
	"dfs/internal/dfs"
	"dfs/internal/dfserr"
)

// TestWaitsAreExplained puts a file while there are too few chunkservers. The explanation must
// appear long before the client times out.
func TestWaitsAreExplained(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		r := newRig(t)
		r.staged.report.MinReplicas = 2
		r.staged.report.Servers = r.staged.report.Servers[:1]
		r.start()
		began := time.Now()
		r.hook = func(op, _ string) error {
			if op != "Create" {
				return nil
			}
			return dfserr.Errorf(dfserr.ErrTooFewReplicas, "place a chunk")
		}
		code, _, errOut := r.run("put", r.local("f", bytesOf(dfs.InlineMax+1)), "/f")
		const why = "put: waiting: new data is refused: 1 chunkserver can accept writes, but a write needs 2\nput: `/f': "
		if code != cli.ExitFailed || !strings.HasPrefix(errOut, why) || time.Since(began) < cli.OpTimeout {
			t.Errorf("exit %d after %v\n%s", code, time.Since(began), errOut)
		}
	})
}

func TestStoredText(t *testing.T) {
	for _, c := range []struct {
		files, perhaps int64
		want           string
	}{{0, 0, "nothing was stored"}, {1, 0, "stored: 1 file"}, {0, 2, "possibly stored: 2 files"}, {3, 1, "stored: 3 files, and possibly 1 more"}} {
		var p transfer.Progress
		p.Files.Store(c.files)
		p.Uncertain.Store(c.perhaps)
		if got := p.Stored(); got != c.want {
			t.Errorf("%q, want %q", got, c.want)
		}
	}
}

// TestWaitWithoutReport: a stalled upload used to panic when no master answered.
func TestWaitWithoutReport(t *testing.T) {
	r := newRig(t)
	r.staged.noReport = dfserr.ErrUnavailable
	if why := transfer.StallReason(t.Context(), (&shell.Shell{FS: &shell.FS{Cluster: r.staged}})); why != "no master answers" {
		t.Errorf("it waits because %q", why)
	}
}
