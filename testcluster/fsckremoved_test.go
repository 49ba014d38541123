package testcluster

import (
	"errors"
	"os"
	"strings"
	"testing"
	"time"

	"dfs/client"
	"dfs/internal/dfs"
)

func TestFsckOfRemovedOpenFiles(t *testing.T) {
	withCodedCluster(t, Config{Chunkservers: 3}, func(w *codedCluster) {
		for _, path := range []string{"/a", "/b"} {
			file, err := w.c.CreateFile(w.ctx, path, os.O_RDWR, 0o666, client.CreateOptions{ChunkSize: dfs.MinChunkSize})
			w.must(err)
			defer file.Close()
			for i := range int64(5) {
				w.must(second(file.WriteAt(pattern(5000, 1), i*dfs.MinChunkSize)))
			}
			w.must(errors.Join(file.Sync(w.ctx), w.c.Remove(w.ctx, path)))
		}
		w.must(w.c.Mkdir(w.ctx, "/d", 0o777))
		w.cl.kills(w.ctx, w.t, 0, 1, 2)
		defer w.cl.starts(w.ctx, w.t, 0, 1, 2)
		time.Sleep(2 * codedDeadAfter)
		for _, c := range []struct {
			path     string
			pageSize int
			files    int64
		}{{"/", 0, 2}, {"/", 1, 2}, {"/d", 0, 0}} {
			found := int64(0)
			totals, err := w.c.Admin().Fsck(w.ctx, c.path, client.FsckOptions{IncludeSnapshots: true, PageSize: c.pageSize}, func(f client.Finding) error {
				if found++; !strings.HasPrefix(f.Path, "(removed") {
					w.t.Errorf("a finding has the path %q", f.Path)
				}
				return nil
			})
			if w.must(err); found != 5*c.files || totals.MissingChunks != found || totals.MissingFiles != c.files {
				w.t.Errorf("%+v: %d findings, and %d missing chunks of %d files", c, found, totals.MissingChunks, totals.MissingFiles)
			}
		}
	})
}
