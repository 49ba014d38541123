package testcluster

import (
	"context"
	"errors"
	"os"
	"testing"

	"dfs/client"
	"dfs/internal/dfs"
)

// TestHoles writes a sparse file of three chunks, and punches and fills it through two handles.
// After each close it checks the master's count of holes.
func TestHoles(t *testing.T) {
	inMemory(t, Config{Chunkservers: 3}, func(ctx context.Context, t *testing.T, cl *Cluster) {
		a, b := two(ctx, t, cl)
		defer a.Close()
		defer b.Close()
		const chunk, block = dfs.MinChunkSize, 64 * dfs.KiB
		holes := func(want int64) {
			t.Helper()
			i, err := b.Stat(ctx, "/f")
			check(t, err)
			if i.Attr.Holes != want || i.Attr.Allocated() != i.Attr.Size-want {
				t.Fatalf("%d of %d bytes are holes, want %d", i.Attr.Holes, i.Attr.Size, want)
			}
		}
		write := func(f *client.File, at int64) {
			t.Helper()
			_, err := f.WriteAt(make([]byte, block), at)
			check(t, err)
		}
		f := chunked(ctx, t, a, "/f", make([]byte, block))
		write(f, 2*chunk+block) // the rest of the first chunk, the second, and one block of the third
		check(t, f.Close())
		holes(2 * chunk)
		f, err := a.OpenFile(ctx, "/f", os.O_RDWR, 0)
		check(t, err)
		g, err := b.OpenFile(ctx, "/f", os.O_RDWR, 0)
		check(t, err)
		write(f, chunk)       // in a new chunk
		write(g, chunk+block) // later, in the same
		check(t, g.Close())
		check(t, f.Close()) // whose count is the older one
		holes(2*chunk - 2*block)
		f, err = a.OpenFile(ctx, "/f", os.O_RDWR, 0)
		check(t, err)
		check(t, f.Zero(ctx, 0, 2*chunk))
		check(t, f.Close())
		holes(2*chunk + block)
		check(t, a.Truncate(ctx, "/f", 5*chunk))
		holes(5*chunk - block)
		check(t, a.Truncate(ctx, "/f", 0))
		holes(0)
	})
}

// A write beyond the first chunk leaves a file's inline bytes in that chunk's record. Each call
// must find them, although the chunk has no replicas yet.
func TestFirstUseOfASeededChunk(t *testing.T) {
	forWeeks(t, Config{Chunkservers: 3}, func(ctx context.Context, t *testing.T, cl *Cluster) {
		c, rest := cl.dial(ctx, t), string(make([]byte, dfs.MinChunkSize-4))+"end"
		for name, test := range map[string]struct {
			use  func(f *client.File) error
			want string
		}{
			"/read":     {func(*client.File) error { return nil }, "head" + rest},
			"/truncate": {func(f *client.File) error { return errors.Join(f.Truncate(ctx, 2), f.Truncate(ctx, 4)) }, "he\x00\x00"},
			"/punch":    {func(f *client.File) error { return f.Zero(ctx, 1, 2) }, "h\x00\x00d" + rest},
			"/seek": {func(f *client.File) error {
				missed := errors.New("the inline bytes count as a hole")
				check(t, f.EachData(ctx, 0, 4, func(_, _ int64) error { missed = nil; return nil }))
				return missed
			}, "head" + rest},
			"/snapshot": {func(f *client.File) error {
				_, err := c.CreateSnapshot(ctx, "/", "s")
				check(t, err)
				_, err = f.WriteAt([]byte("r"), 0)
				wantContent(ctx, t, c, "/.snapshot/s/snapshot", []byte("head"+rest))
				return err
			}, "read" + rest},
			"/removed": {func(f *client.File) error {
				_, err := c.CreateSnapshot(ctx, "/", "r")
				check(t, errors.Join(err, f.Truncate(ctx, 0)))
				wantContent(ctx, t, c, "/.snapshot/r/removed", []byte("head"+rest))
				return nil
			}, ""},
		} {
			f, err := c.CreateFile(ctx, name, os.O_RDWR, 0o644, client.CreateOptions{ChunkSize: dfs.MinChunkSize})
			check(t, err)
			_, err = f.Write([]byte("head"))
			check(t, err)
			_, err = f.WriteAt([]byte("end"), dfs.MinChunkSize)
			check(t, errors.Join(err, test.use(f), f.Close()))
			wantContent(ctx, t, c, name, []byte(test.want))
		}
	})
}
