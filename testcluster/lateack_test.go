package testcluster

import (
	"bytes"
	"context"
	"testing"
	"time"

	"dfs/client"
	"dfs/internal/dfs"
)

// A write may take effect although its caller has given up. The file's length must then include it.
// Bytes beyond the length would appear in place of zeros when the file grows.
func TestLengthIncludesAbandonedWrites(t *testing.T) {
	const before, added = dfs.MiB, dfs.MiB
	data := pattern(added, 1)
	for name, write := range map[string]func(context.Context, *client.File) error{
		"write": func(ctx context.Context, f *client.File) error {
			_, err := f.WithContext(ctx).WriteAt(data, before)
			return err
		},
		"append": func(ctx context.Context, f *client.File) error {
			_, err := f.Append(ctx, data)
			return err
		},
		"stream": func(ctx context.Context, f *client.File) error {
			_, err := f.WithContext(ctx).ReadFrom(bytes.NewReader(data))
			return err
		},
	} {
		t.Run(name, func(t *testing.T) {
			withCaches(t, func(w *cached) {
				f := w.openIn(w.a)
				w.must(f.Truncate(w.ctx, 0))
				_, err := f.Write(make([]byte, before))
				w.must(err)
				for i := range w.cl.Chunkservers() {
					w.cl.Net.SetDelay(ChunkserverHost(i), w.hostA, 20*time.Millisecond)
				}
				ctx, cancel := context.WithTimeout(w.ctx, 10*time.Millisecond)
				defer cancel()
				if write(ctx, f) == nil {
					w.t.Error("the write has returned before its acknowledgement")
				}
				time.Sleep(time.Second) // the acknowledgement arrives
				_ = f.Close()           // a stream's error is sticky
				for range 2 {
					if got := w.agree().Size; got != before+added {
						w.t.Errorf("the file has %d bytes, but its chunks have %d", got, before+added)
					}
					time.Sleep(20 * time.Second) // the leader finalizes the tail
				}
			})
		})
	}
}
