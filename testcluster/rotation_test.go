package testcluster

import (
	"context"
	"os"
	"testing"
	"time"

	"dfs/internal/dfs"
)

// An append had learned the file's length, and another client truncated the file before the append
// arrived. It then went to the old end, after a hole.
func TestAppendThatATruncationOvertakes(t *testing.T) {
	const roundTrip, kept, line = 400 * time.Millisecond, 200, "line"
	inMemory(t, Config{Chunkservers: 3}, func(ctx context.Context, t *testing.T, cl *Cluster) {
		rotator := cl.dial(ctx, t)
		writer, host, err := cl.clientAndHost(ctx, "writer")
		check(t, err)
		defer writer.Close()
		cl.setLink(host, dfs.GiB, roundTrip)
		old, overtaken := pattern(3*dfs.InlineMax, 1), 0
		for delay := time.Duration(0); delay < 3*roundTrip; delay += roundTrip / 4 {
			mustWriteFile(ctx, t, rotator, "/log", old)
			f, err := writer.OpenFile(ctx, "/log", os.O_WRONLY|os.O_APPEND, 0)
			check(t, err)
			truncated := make(chan error)
			time.AfterFunc(delay, func() { truncated <- rotator.Truncate(ctx, "/log", kept) })
			check(t, second(f.WriteString(line)))
			check(t, <-truncated)
			check(t, f.Close())
			switch got, err := rotator.ReadFile(ctx, "/log"); string(got) {
			case string(old[:kept]):
			case string(old[:kept]) + line:
				overtaken++
			default:
				t.Errorf("a truncation after %v has left %d bytes: %v", delay, len(got), err)
			}
		}
		if overtaken == 0 {
			t.Error("no truncation has come first")
		}
	})
}
