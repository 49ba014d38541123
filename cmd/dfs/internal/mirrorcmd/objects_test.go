package mirrorcmd

import (
	"fmt"
	"testing"
	"time"

	"dfs/client"
)

// The masters of both clusters edit the record of an S3 object when its file changes.
func TestCopyHasTheRecordsOfObjects(t *testing.T) {
	mirrored(t, setUp{}, "", func(primary, standby *cluster) {
		const name, size = "/p/object", 20_000
		ctx := primary.ctx
		setTime := func(seconds int64) error { return primary.Chtimes(ctx, name, time.Time{}, time.Unix(seconds, 0)) }
		record := func(time string) string { return fmt.Sprintf("etag=ab&%s&size=%d", time, size) }
		copies := func(want string) {
			t.Helper()
			standby.round("")
			if got := string(must(standby.Getxattr(ctx, name, "user.s3"))); got != want {
				t.Errorf("the copy has the record %q, want %q", got, want)
			}
		}
		primary.put(name, string(noise(size)))
		primary.do(setTime(1), primary.Setxattr(ctx, name, "user.s3", []byte(record("mtime=1000000000")), client.XattrSet))
		copies(record("mtime=1000000000"))
		primary.do(setTime(2))
		copies(record("mtime=2000000000"))
		primary.do(primary.write(name, 0, 10), setTime(2))
		copies(record("stale=2000000000"))
	})
}
