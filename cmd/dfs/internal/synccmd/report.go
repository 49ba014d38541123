package synccmd

import (
	"strconv"
	"sync/atomic"
	"unicode/utf8"

	"dfs/internal/wording"
)

// action is one change of the destination, as --json prints it; a documented format.
type action struct {
	Action    string `json:"action"` // copy, link, mkdir, update, rename or delete
	Path      string `json:"path"`
	PathBytes []byte `json:"path_base64,omitempty"` // only if the path is not valid UTF-8
	From      string `json:"from,omitempty"`        // the old path of a rename
	FromBytes []byte `json:"from_base64,omitempty"`
	Bytes     int64  `json:"bytes"` // the size of a file that is copied or deleted
}

// syncTotals counts what a sync has done, or what it plans to do.
type syncTotals struct {
	copied, bytes, updated, renamed, deleted, skipped, failed atomic.Int64
	created                                                   atomic.Int64 // files, links and directories
	extra                                                     atomic.Bool  // it has left an entry that the source lacks
	assumed                                                   atomic.Bool  // it has skipped a file because of its size and time
}

// report counts a finished or planned action, and prints it if the options ask for that.
func (s *syncJob) report(a action) {
	switch a.Action {
	case "mkdir":
		s.totals.created.Add(1)
	case "copy", "link":
		s.totals.created.Add(1)
		s.totals.copied.Add(1)
		s.totals.bytes.Add(a.Bytes)
	case "update":
		s.totals.updated.Add(1)
	case "rename":
		s.totals.renamed.Add(1)
	case "delete":
		s.totals.deleted.Add(1)
	}
	switch {
	case s.silent || !s.plan && !s.verbose:
	case s.sh.JSON:
		if !utf8.ValidString(a.Path) {
			a.PathBytes = []byte(a.Path)
		}
		if !utf8.ValidString(a.From) {
			a.FromBytes = []byte(a.From)
		}
		s.sh.PrintJSON(a)
	case a.From != "":
		s.sh.PrintLine("%-6s %12d  %s -> %s", a.Action, a.Bytes, a.From, a.Path)
	default:
		s.sh.PrintLine("%-6s %12d  %s", a.Action, a.Bytes, a.Path)
	}
}

// notify prints a remark about a path.
func (s *syncJob) notify(shown, text string) {
	if !s.silent {
		s.sh.Notify("%s: `%s': %s", s.sh.As, shown, text)
	}
}

func (s *syncJob) printTotals() {
	t := &s.totals
	if s.sh.JSON {
		line := map[string]any{
			"plan": s.plan, "copied": t.copied.Load(), "bytes": t.bytes.Load(), "updated": t.updated.Load(),
			"deleted": t.deleted.Load(), "skipped": t.skipped.Load(), "failed": t.failed.Load(),
		}
		if s.incremental {
			line["renamed"], line["incremental"] = t.renamed.Load(), s.changes != nil
		}
		s.sh.PrintJSON(line)
		return
	}
	format, renamed := "Copied %s (%s)%s, updated %d, deleted %d, skipped %d, failed %d", ", renamed "
	if s.plan {
		format, renamed = "Would copy %s (%s)%s, update %d, delete %d, skip %d; failed %d", ", rename "
	}
	if renamed += strconv.FormatInt(t.renamed.Load(), 10); !s.incremental {
		renamed = ""
	}
	s.sh.PrintLine(format, wording.Count(t.copied.Load(), "file"), wording.Size(t.bytes.Load()), renamed,
		t.updated.Load(), t.deleted.Load(), t.skipped.Load(), t.failed.Load())
}
