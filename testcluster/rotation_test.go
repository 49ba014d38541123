package testcluster

import (
	"context"
	"os"
	"slices"
	"strings"
	"testing"
	"time"

	"dfs/client"
	"dfs/internal/dfs"
	"dfs/internal/suite"
)

// An append had learned the file's length, and another client truncated the file before the append
// arrived. It then went to the old end, after a hole.
func TestAppendThatATruncationOvertakes(t *testing.T) {
	suite.Long(t)
	const chunkSize, some = dfs.MinChunkSize, 3 * dfs.InlineMax
	for name, c := range map[string]struct{ written, length, kept int64 }{
		"a short file":          {some, some, 200},
		"a full chunk":          {chunkSize, chunkSize, 200},
		"an almost full chunk":  {chunkSize - 2, chunkSize - 2, 200},
		"a hole at the end":     {some, 3 * some, 2 * some},
		"a chunk full of holes": {some, chunkSize, 2 * some},
	} {
		t.Run(name, func(t *testing.T) {
			inMemory(t, Config{Chunkservers: 3}, func(ctx context.Context, t *testing.T, cl *Cluster) {
				raceAppendWithTruncation(ctx, t, cl, pattern(int(c.written), 1), c.length, c.kept)
			})
		})
	}
}

// raceAppendWithTruncation extends some data to a length. It then cuts the file to kept bytes at
// each moment of an append.
func raceAppendWithTruncation(ctx context.Context, t *testing.T, cl *Cluster, data []byte, length, kept int64) {
	const roundTrip, line = 400 * time.Millisecond, "line"
	rotator := cl.dial(ctx, t)
	created, err := rotator.CreateFile(ctx, "/log", os.O_RDWR|os.O_CREATE, 0o644, client.CreateOptions{ChunkSize: dfs.MinChunkSize})
	check(t, err)
	check(t, created.Close())
	writer, host, err := cl.clientAndHost(ctx, "writer")
	check(t, err)
	defer writer.Close()
	cl.setLink(host, dfs.GiB, roundTrip)
	start, overtaken := string(slices.Concat(data, make([]byte, length))[:kept]), 0
	for delay := time.Duration(0); delay < 7*roundTrip; delay += roundTrip / 2 {
		mustWriteFile(ctx, t, rotator, "/log", data)
		check(t, rotator.Truncate(ctx, "/log", length))
		f, err := writer.OpenFile(ctx, "/log", os.O_WRONLY|os.O_APPEND, 0)
		check(t, err)
		truncated := make(chan error)
		time.AfterFunc(delay, func() { truncated <- rotator.Truncate(ctx, "/log", kept) })
		check(t, second(f.WriteString(line)))
		check(t, <-truncated)
		check(t, f.Close())
		got, err := rotator.ReadFile(ctx, "/log")
		rest, ok := strings.CutPrefix(string(got), start)
		// A truncation may come between the two parts of an append that crosses the end of a chunk.
		if !ok || !strings.HasSuffix(line, rest) {
			t.Errorf("a truncation after %v has left %d bytes: %v", delay, len(got), err)
		}
		if rest == line {
			overtaken++
		}
	}
	if overtaken == 0 {
		t.Error("no truncation has come first")
	}
}
