package client_test

import (
	"bytes"
	"io"
	"math/rand/v2"
	"testing"

	"dfs/client"
	"dfs/client/internal/fake"
	"dfs/internal/dfs"
)

// ReadViews returns what ReadAt does, across frames, chunks, holes and the end of the file.
func TestReadViews(t *testing.T) {
	run(t, func(t *testing.T, _ *fake.Cluster, c *client.Client) {
		f := create(t, c, "/f")
		want := random(7*dfs.MiB + 123)
		const holeFrom, holeTo = 2*dfs.MiB + 5000, 5*dfs.MiB + 77
		clear(want[holeFrom:holeTo])
		must[int](t)(f.WriteAt(want[:holeFrom], 0))
		must[int](t)(f.WriteAt(want[holeTo:], holeTo))
		rng, lent := rand.New(rand.NewPCG(1, 2)), 0
		for range 60 {
			off, p := rng.IntN(len(want)), bytes.Repeat([]byte{0xee}, 1+rng.IntN(dfs.MiB))
			n, views, release, err := c.Inodes().ReadViews(t.Context(), f, p, int64(off))
			got := p[:n]
			if views != nil {
				got = bytes.Join(views, nil)
				lent++
			}
			release()
			if end := min(off+len(p), len(want)); !bytes.Equal(got, want[off:end]) || n != end-off || (err == io.EOF) != (n < len(p)) {
				t.Fatalf("%d bytes at %d: %d in %d views, %v, or wrong ones", len(p), off, n, len(views), err)
			}
		}
		if lent == 0 {
			t.Error("every read has copied its bytes")
		}
		check(t, f.Close())
	})
}
