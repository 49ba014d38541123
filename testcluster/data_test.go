package testcluster

import (
	"bytes"
	"context"
	"math/rand/v2"
	"os"
	"slices"
	"testing"

	"dfs/client"
	"dfs/internal/dfs"
	"dfs/internal/suite"
)

// dataBlocks returns the blocks of a file that EachData names in [off, end), and fails the test
// when parts are out of order or of the range.
func dataBlocks(ctx context.Context, t *testing.T, c *client.Client, path string, off, end int64) []int64 {
	t.Helper()
	f, err := c.Open(ctx, path)
	check(t, err)
	defer f.Close()
	var blocks []int64
	at := off
	check(t, f.EachData(ctx, off, end, func(from, to int64) error {
		if from < at || to <= from || to > end {
			t.Fatalf("data in [%d, %d) after %d, asked for [%d, %d)", from, to, at, off, end)
		}
		at = to
		for b := from / dfs.BlockSize; b*dfs.BlockSize < to; b++ {
			blocks = append(blocks, b)
		}
		return nil
	}))
	return blocks
}

// TestEachData writes and punches blocks of a file at random. The blocks named as holding data must
// be those that were written and not punched since, also the ones with nothing but zeros.
func TestEachData(t *testing.T) {
	suite.Long(t)
	l := startLocal(t, 1, nil)
	ctx := l.ctx
	const blocks = 5 * dfs.MinChunkSize / dfs.BlockSize
	for seed := range suite.SeedRange(t, 12) {
		random := rand.New(rand.NewPCG(seed, 1))
		content, written := make([]byte, blocks*dfs.BlockSize), make([]bool, blocks)
		check(t, l.c.RemoveAll(ctx, "/f"))
		f := chunked(ctx, t, l.c, "/f", nil)
		change := func(at, n int, write bool) {
			part := content[at*dfs.BlockSize : (at+n)*dfs.BlockSize]
			clear(part)
			var err error
			if write {
				if random.IntN(3) > 0 {
					copy(part, bytes.Repeat([]byte{byte(at), byte(n), 1}, len(part)/3))
				}
				_, err = f.WriteAt(part, int64(at)*dfs.BlockSize)
			} else {
				err = f.Zero(ctx, int64(at)*dfs.BlockSize, int64(len(part)))
			}
			check(t, err)
			for i := range n {
				written[at+i] = write
			}
		}
		change(1+random.IntN(blocks-1), 1, true) // not in the inode
		for range random.IntN(30) {
			at := random.IntN(blocks)
			change(at, 1+random.IntN(min(blocks-at, 1<<random.IntN(9))), random.IntN(4) > 0)
		}
		check(t, f.Truncate(ctx, int64(len(content))))
		check(t, f.Close())
		if got, err := l.c.ReadFile(ctx, "/f"); err != nil || !bytes.Equal(got, content) {
			t.Fatalf("seed %d: the file reads as something else: %v", seed, err)
		}
		from, to := random.IntN(blocks), 1+random.IntN(blocks)
		for _, asked := range [][2]int{{0, blocks}, {min(from, to), max(from, to)}} {
			var want []int64
			for b := asked[0]; b < asked[1]; b++ {
				if written[b] {
					want = append(want, int64(b))
				}
			}
			if got := dataBlocks(ctx, t, l.c, "/f", int64(asked[0])*dfs.BlockSize, int64(asked[1])*dfs.BlockSize); !slices.Equal(got, want) {
				t.Fatalf("seed %d, blocks %v: data in %v, want %v", seed, asked, got, want)
			}
		}
	}
}

// TestSkip writes a file with holes as a stream, and one of ten TiB with a block in it. Both take
// the space of what was written.
func TestSkip(t *testing.T) {
	suite.Long(t)
	l := startLocal(t, 1, nil)
	ctx := l.ctx
	data := bytes.Repeat([]byte("data"), dfs.BlockSize/4)
	for _, gap := range []int64{dfs.BlockSize, dfs.FrameSize - dfs.BlockSize, dfs.FrameSize, 3 * dfs.MinChunkSize, 5 << 40} {
		check(t, l.c.RemoveAll(ctx, "/f"))
		f, err := l.c.CreateFile(ctx, "/f", os.O_WRONLY|os.O_EXCL, 0o644, client.CreateOptions{})
		check(t, err)
		w := f.Buffered()
		for range 2 {
			check(t, w.Skip(gap))
			n, err := w.Write(data)
			check(t, err)
			if n != len(data) {
				t.Fatalf("%d bytes were taken", n)
			}
		}
		check(t, f.Close())
		i, err := l.c.Stat(ctx, "/f")
		check(t, err)
		if want := 2 * (gap + dfs.BlockSize); i.Size() != want || i.Attr.Allocated() != 2*dfs.BlockSize {
			t.Errorf("holes of %d: %d bytes long, %d of them there", gap, i.Size(), i.Attr.Allocated())
		}
		first := gap / dfs.BlockSize
		if got := dataBlocks(ctx, t, l.c, "/f", 0, i.Size()); !slices.Equal(got, []int64{first, 2*first + 1}) {
			t.Errorf("holes of %d: data in blocks %v", gap, got)
		}
	}
}
