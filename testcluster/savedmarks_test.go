package testcluster

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"testing"
	"time"

	"dfs/chunkserver"
	"dfs/internal/dfs"
	"dfs/internal/vfs/vfstest"
	"dfs/master"
)

// TestDeletedDataAfterRestart: the space of deleted files is free as soon as their chunkservers
// have restarted, and a writer gets it. The files that a restored master needs survive that.
func TestDeletedDataAfterRestart(t *testing.T) {
	const size, files = 2 * dfs.MiB, 8
	cfg := Config{
		Chunkservers: 3,
		Master:       func(c *master.Config) { c.GarbageGrace = time.Hour },
		Chunkserver: func(_ int, c *chunkserver.Config) {
			c.Reserve = 4 * dfs.MiB
			c.Disks[0].FS.(*vfstest.Mem).SetCapacity(24 * dfs.MiB)
		},
	}
	forWeeks(t, cfg, func(ctx context.Context, t *testing.T, cl *Cluster) {
		c, want := cl.dial(ctx, t), pattern(size, 1)
		each := func(do func(name string)) {
			for i := range files {
				do(fmt.Sprint("/f", i))
			}
			time.Sleep(2 * time.Minute)
		}
		write := func(name string) { mustWriteFile(ctx, t, c, name, want) }
		remove := func(name string) { check(t, c.Remove(ctx, name)) }
		restart := func() {
			for i := range cl.Chunkservers() {
				check(t, errors.Join(cl.KillChunkserver(ctx, i), cl.StartChunkserver(ctx, i)))
				if used := cl.ChunkserverFigures(i).Disks[0].Used; used != 0 {
					t.Errorf("restarted chunkserver %d counts %d bytes as used", i, used)
				}
			}
		}
		each(write)
		each(remove)
		restart()
		each(write)

		file, dir := filepath.Join(cl.cfg.Dir, "backup"), filepath.Join(cl.cfg.Dir, "master")
		takeBackup(ctx, t, cl, file)
		each(remove)
		restart()
		check(t, errors.Join(cl.KillMaster(ctx), os.RemoveAll(dir)))
		_, err := master.Restore(ctx, master.RestoreConfig{Dir: dir, File: file})
		check(t, errors.Join(err, cl.StartMaster(ctx)))
		time.Sleep(5 * time.Minute)
		c = cl.dial(ctx, t)
		short, cancel := context.WithTimeout(ctx, time.Minute)
		defer cancel()
		if c.WriteFile(short, "/large", pattern(files*size, 2), 0o644) == nil {
			t.Error("a writer has got the space of the restored files")
		}
		each(func(name string) { wantContent(ctx, t, c, name, want) })
	})
}
