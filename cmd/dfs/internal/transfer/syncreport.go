package transfer

import (
	"sync/atomic"
	"unicode/utf8"

	"dfs/internal/wording"
)

// action is one change of the destination, as --json prints it; a documented format.
type action struct {
	Action    string `json:"action"` // copy, link, mkdir, update or delete
	Path      string `json:"path"`
	PathBytes []byte `json:"path_base64,omitempty"` // only if the path is not valid UTF-8
	Bytes     int64  `json:"bytes"`                 // the size of a file that is copied or deleted
}

// syncTotals counts what a sync has done, or what it plans to do.
type syncTotals struct {
	copied, bytes, updated, deleted, skipped, failed atomic.Int64
	changed                                          atomic.Bool // the run has tried to change something
}

// report counts a finished or planned action, and prints it if the options ask for that.
func (s *syncJob) report(a action) {
	switch a.Action {
	case "copy", "link":
		s.totals.copied.Add(1)
		s.totals.bytes.Add(a.Bytes)
	case "update":
		s.totals.updated.Add(1)
	case "delete":
		s.totals.deleted.Add(1)
	}
	switch {
	case !s.plan && !s.verbose:
	case s.sh.JSON:
		if !utf8.ValidString(a.Path) {
			a.PathBytes = []byte(a.Path)
		}
		s.sh.PrintJSON(a)
	default:
		s.sh.PrintLine("%-6s %12d  %s", a.Action, a.Bytes, a.Path)
	}
}

func (s *syncJob) printTotals() {
	t := &s.totals
	if s.sh.JSON {
		s.sh.PrintJSON(map[string]any{
			"plan": s.plan, "copied": t.copied.Load(), "bytes": t.bytes.Load(), "updated": t.updated.Load(),
			"deleted": t.deleted.Load(), "skipped": t.skipped.Load(), "failed": t.failed.Load(),
		})
		return
	}
	format := "Copied %s (%s), updated %d, deleted %d, skipped %d, failed %d"
	if s.plan {
		format = "Would copy %s (%s), update %d, delete %d, skip %d; failed %d"
	}
	s.sh.PrintLine(format, wording.Count(t.copied.Load(), "file"), wording.Size(t.bytes.Load()),
		t.updated.Load(), t.deleted.Load(), t.skipped.Load(), t.failed.Load())
}
