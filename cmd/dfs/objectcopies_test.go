package main

import (
	"fmt"
	"testing"
	"time"

	"dfs/client"
	"dfs/internal/suite"
)

// The record of an S3 object applies only while it names the size and the time of its file.
func TestCopiesKeepTheRecordOfATouchedObject(t *testing.T) {
	suite.Long(t)
	r := newRig(t)
	ctx, c := t.Context(), r.root()
	const size = 20_000
	record := func(mtime int64) string { return fmt.Sprintf("etag=ab&mtime=%d&size=%d", mtime, size) }
	r.succeed(c.MkdirAll(ctx, "/d", 0o755))
	r.succeed(c.WriteFile(ctx, "/d/f", make([]byte, size), 0o644))
	r.succeed(c.Chtimes(ctx, "/d/f", time.Time{}, time.Unix(0, 1e9)))
	r.succeed(c.Setxattr(ctx, "/d/f", "user.s3", []byte(record(1e9)), client.XattrSet))
	r.expectAll(
		typed{"sync -p /d /updated", 0, "failed 0"},
		typed{"touch /d/f", 0, ""},
		typed{"sync -p /d /updated", 0, "failed 0"},
		typed{"sync -p /d /new", 0, "failed 0"},
		typed{"snapshot create /d s", 0, "Created"},
		typed{"rm /d/f", 0, "Deleted"},
		typed{"undelete /d/f", 0, "Restored"},
	)
	for _, path := range []string{"/d/f", "/updated/f", "/new/f"} {
		mtime := must(c.Stat(ctx, path)).ModTime().UnixNano()
		if got := string(must(c.Getxattr(ctx, path, "user.s3"))); got != record(mtime) || mtime == 1e9 {
			t.Errorf("%s has the time %d and the record %q", path, mtime, got)
		}
	}
}
