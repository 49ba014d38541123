package testcluster

import (
	"context"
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
