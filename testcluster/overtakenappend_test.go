package testcluster

import (
	"context"
	"errors"
	"os"
	"path"
	"slices"
	"sync"
	"testing"
	"time"

	"dfs/internal/dfs"
	"dfs/internal/rpc"
)

// Tests of appends that another client's truncation overtakes. The append must then go to the new
// end, and leave no zeros before it.

// The primary has refused a record for lack of room. The padding that follows used to be repeated
// under the truncation's version.
func TestTruncationOvertakesPadding(t *testing.T) {
	inMemory(t, Config{Chunkservers: 3}, func(ctx context.Context, t *testing.T, cl *Cluster) {
		appender, truncater := cl.dial(ctx, t), cl.dial(ctx, t)
		f := chunked(ctx, t, appender, "/f", nil)
		record := pattern(5000, 1)
		check(t, second(f.AppendRecord(ctx, record)))
		end, err := f.AppendRecord(ctx, pattern(dfs.MinChunkSize-len(record)-100, 2)) // leaves too little room
		check(t, err)
		for i := range cl.Chunkservers() {
			cl.Net.SetDelay(ChunkserverHost(i), ClientHost(0), 200*time.Millisecond)
		}
		truncated := make(chan error)
		go func() {
			time.Sleep(50 * time.Millisecond) // the refusal is on its way
			truncated <- truncater.Truncate(ctx, "/f", end)
		}()
		off, err := f.AppendRecord(ctx, record)
		check(t, errors.Join(err, <-truncated, f.Close()))
		info, err := truncater.Stat(ctx, "/f")
		if check(t, err); off != end || info.Size() != 2*end {
			t.Errorf("after a truncation to %d, the record went to %d of %d bytes", end, off, info.Size())
		}
	})
}

// The file ends in a hole, so the client adds a chunk. It used to send the end that it had seen
// before the truncation with that chunk's version.
func TestTruncationOvertakesAppendToHole(t *testing.T) {
	for name, end := range map[string]int64{"in the same chunk": 2*dfs.MinChunkSize + 100, "in an earlier chunk": 6000} {
		t.Run(name, func(t *testing.T) {
			beforeAddChunk := func() {}
			cfg := Config{Chunkservers: 3, Faults: func(_ context.Context, _, method string) rpc.Fault {
				if path.Base(method) == "AddChunk" {
					beforeAddChunk()
				}
				return rpc.Fault{}
			}}
			inMemory(t, cfg, func(ctx context.Context, t *testing.T, cl *Cluster) {
				appender, truncater := cl.dial(ctx, t), cl.dial(ctx, t)
				content := pattern(100_000, 1)
				check(t, chunked(ctx, t, truncater, "/f", content).Close())
				check(t, truncater.Truncate(ctx, "/f", 2*dfs.MinChunkSize+5000))
				f, err := appender.OpenFile(ctx, "/f", os.O_WRONLY, 0)
				check(t, err)
				beforeAddChunk = sync.OnceFunc(func() { check(t, truncater.Truncate(ctx, "/f", end)) })
				check(t, errors.Join(second(f.Append(ctx, []byte("line"))), f.Close()))
				wantContent(ctx, t, truncater, "/f", slices.Concat(patched(content, int(end), nil)[:end], []byte("line")))
			})
		})
	}
}
