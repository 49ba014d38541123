package main

import (
	"strings"
	"testing"

	"dfs/client"
	"dfs/internal/dfserr"
)

// TestFsckResumes: a check that ends early prints what it has found and how to continue, but no
// verdict. The resumed check's verdict covers both runs.
func TestFsckResumes(t *testing.T) {
	r := newRig(t)
	r.staged.found = []client.Finding{{Path: "/f", Chunk: 0xaa, Problem: "missing", Want: 3, Length: 12}}
	r.staged.fsck.MissingChunks, r.staged.fsckErr = 1, dfserr.ErrUnavailable
	code, out, messages := r.run("fsck", "/")
	if code == 0 || !strings.Contains(out, "/f: MISSING") || strings.Contains(out, "Status:") ||
		!strings.Contains(messages, "dfs fsck / -resume "+stagedCursor+"\n") {
		t.Errorf("exit status %d:\n%s%s", code, out, messages)
	}
	code, out, messages = r.run("fsck", "/", "-resume", stagedCursor)
	if code != 1 || strings.Contains(out, "/f: MISSING") || !strings.Contains(out, "Status: CORRUPT") {
		t.Errorf("resumed, exit status %d:\n%s%s", code, out, messages)
	}
	if code, _, messages = r.run("fsck", "/", "-resume"); code == 0 || !strings.Contains(messages, "requires the cursor") {
		t.Errorf("without a cursor, exit status %d: %s", code, messages)
	}
}
