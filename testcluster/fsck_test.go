package testcluster

import (
	"context"
	"errors"
	"fmt"
	"os"
	"slices"
	"testing"
	"time"

	"dfs/client"
	"dfs/internal/dfs"
	"dfs/internal/dfserr"
)

// TestFsckInPages checks a tree whose chunks are all missing. The findings and totals are the same
// with any page size, when resumed at any cursor, and across a restart of the master.
func TestFsckInPages(t *testing.T) {
	inMemory(t, Config{Chunkservers: 3}, func(ctx context.Context, t *testing.T, cl *Cluster) {
		c := cl.dial(ctx, t)
		for _, dir := range []string{"/a", "/a/empty", "/b"} {
			check(t, c.Mkdir(ctx, dir, 0o755))
		}
		var want []string
		for _, file := range []struct {
			path    string
			indexes []int64
		}{{"/a/holes", []int64{0, 2}}, {"/a/long", []int64{0, 1, 2, 3, 4, 5, 6, 7, 8, 20}}, {"/b/one", []int64{0}}} {
			f, err := c.CreateFile(ctx, file.path, os.O_WRONLY, 0o644, client.CreateOptions{ChunkSize: dfs.MinChunkSize, Large: true})
			check(t, err)
			for _, index := range file.indexes {
				_, err := f.WriteAt([]byte("data"), index*dfs.MinChunkSize)
				check(t, err)
				want = append(want, fmt.Sprint(file.path, " ", index, " missing"))
			}
			check(t, f.Close())
		}
		check(t, errors.Join(c.Link(ctx, "/b/one", "/b/two"), c.Symlink(ctx, "a", "/c"), c.WriteFile(ctx, "/inline", []byte("x"), 0o644)))
		want = append(want, "/b/two 0 missing")
		for i := range 3 {
			cl.kills(ctx, t, i)
		}
		run := func(path string, o client.FsckOptions) (found []string, totals client.FsckTotals) {
			t.Helper()
			sum, err := c.Admin().Fsck(ctx, path, o, func(f client.Finding) error {
				found = append(found, fmt.Sprint(f.Path, " ", f.Index, " ", f.Problem))
				return nil
			})
			check(t, err)
			sum.Racks = 0 // a restarted master does not know the racks of dead servers
			return found, *sum
		}
		var whole client.FsckTotals
		eventually(t, time.Minute, "all missing", func() bool {
			_, whole = run("/", client.FsckOptions{})
			return whole.MissingChunks == int64(len(want))
		})
		if whole.Files != 5 || whole.MissingFiles != 4 || whole.Directories != 4 || whole.Symlinks != 1 {
			t.Errorf("the totals are %+v", whole)
		}

		cursors := map[string]int64{} // the number of findings before each
		for _, size := range []int{0, 1, 2, 3} {
			found, totals := run("/", client.FsckOptions{PageSize: size, Progress: func(sofar *client.FsckTotals, cursor string) {
				cursors[cursor] = sofar.Chunks
			}})
			if !slices.Equal(found, want) || totals != whole {
				t.Errorf("pages of %d: %q, %+v", size, found, totals)
			}
		}
		if len(cursors) < 11 { // one before each name but the root, and two within the long file
			t.Errorf("there were %d cursors", len(cursors))
		}
		for cursor, done := range cursors {
			if found, totals := run("/", client.FsckOptions{Resume: cursor}); !slices.Equal(found, want[done:]) || totals != whole {
				t.Errorf("resumed after %d chunks: %q, %+v", done, found, totals)
			}
			for path, bad := range map[string]string{"/a": cursor, "/": cursor[:len(cursor)-3], "/b": "not a cursor"} {
				if _, err := c.Admin().Fsck(ctx, path, client.FsckOptions{Resume: bad}, nil); !errors.Is(err, dfserr.ErrInvalid) {
					t.Errorf("%s with cursor %q: %v", path, bad, err)
				}
			}
		}
		if found, totals := run("/a/long", client.FsckOptions{PageSize: 1}); !slices.Equal(found, want[2:12]) || totals.Files != 1 || totals.MissingFiles != 1 {
			t.Errorf("one file in pages: %q, %+v", found, totals)
		}

		pages := 0
		found, totals := run("/", client.FsckOptions{PageSize: 1, Progress: func(*client.FsckTotals, string) {
			if pages++; pages == 5 {
				check(t, errors.Join(cl.KillMaster(ctx), cl.StartMaster(ctx)))
			}
		}})
		if !slices.Equal(found, want) || totals != whole {
			t.Errorf("across a restart: %q, %+v", found, totals)
		}
	})
}
