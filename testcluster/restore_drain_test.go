package testcluster

import (
	"context"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"testing"
	"time"

	"dfs/client"
	"dfs/internal/suite"
	"dfs/master"
)

// TestRestoreThenDrain: a restore rewrites chunk records without commands, so the backup's index
// from servers to chunks is wrong afterwards. The server that is drained has received replicas
// since the backup, both of old chunks and of new ones, and a drain must find them all.
func TestRestoreThenDrain(t *testing.T) {
	suite.Long(t)
	var dir string // the master's
	cfg := Config{Chunkservers: 5, Master: func(c *master.Config) { dir = c.Dir }}
	inMemory(t, cfg, func(ctx context.Context, t *testing.T, cl *Cluster) {
		c := cl.dial(ctx, t)
		files := map[string][]byte{}
		for i := range 20 {
			path := fmt.Sprintf("/f%d", i)
			files[path] = pattern(10_000+i, uint64(i))
			mustWriteFile(ctx, t, c, path, files[path])
		}
		drain := func(id client.ServerID) {
			t.Helper()
			if plan, err := c.Admin().DrainChunkserver(ctx, id, client.DrainOptions{}); err != nil || plan.Replicas == 0 {
				t.Fatalf("drain: %+v, %v", plan, err)
			}
			eventually(t, 10*time.Minute, "empty", func() bool {
				r, err := c.Admin().ClusterReport(ctx)
				return err == nil && r.UnderReplicated == 0 && slices.ContainsFunc(r.Servers, func(s client.ServerReport) bool {
					return s.Server == id && s.ChunksLeft == 0 && s.Chunks == 0
				})
			})
		}
		holders := func(path string) (ids []client.ServerID) {
			t.Helper()
			chunks, err := c.Admin().Chunks(ctx, path)
			check(t, err)
			for _, r := range chunks[0].Replicas {
				if r.State == client.ReplicaValid {
					ids = append(ids, r.Server)
				}
			}
			return ids
		}
		file := filepath.Join(filepath.Dir(dir), "backup")
		takeBackup(ctx, t, cl, file)
		before := holders("/f0")
		drain(before[0])
		gained := slices.DeleteFunc(holders("/f0"), func(id client.ServerID) bool { return slices.Contains(before, id) })[0]
		const later = 8
		for i := range later {
			mustWriteFile(ctx, t, c, fmt.Sprintf("/later%d", i), pattern(20_000, 99))
		}

		check(t, cl.KillMaster(ctx))
		check(t, os.RemoveAll(dir))
		_, err := master.Restore(ctx, master.RestoreConfig{Dir: dir, File: file})
		check(t, err)
		check(t, cl.StartMaster(ctx))
		c = cl.dial(ctx, t)
		found, err := fs.Glob(c.FS(ctx), "lost+found-*/*")
		if err != nil || len(found) != later {
			t.Fatalf("lost+found has %v, %v", found, err)
		}
		for _, name := range found {
			files["/"+name] = pattern(20_000, 99)
		}
		eventually(t, time.Minute, "reported", func() bool {
			r, err := c.Admin().ClusterReport(ctx)
			return err == nil && !r.SafeMode && r.RepairsScanned
		})

		check(t, cl.runningMaster(0).CheckServerIndex()) // a walk over all records could hide a wrong index
		drain(gained)
		check(t, cl.runningMaster(0).CheckServerIndex())
		cl.kills(ctx, t, cl.index(t, gained))
		for path, want := range files {
			wantContent(ctx, t, c, path, want)
			if ids := holders(path); len(ids) != 3 || slices.Contains(ids, gained) {
				t.Errorf("%s is on %v after the drain of %v", path, ids, gained)
			}
		}
	})
}
