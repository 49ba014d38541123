package testcluster

import (
	"context"
	"errors"
	"testing"
	"time"

	"dfs/chunkserver"
	"dfs/client"
	"dfs/internal/trash"
	"dfs/master"
)

// TestLeaderEmptiesTrash follows a file from Current to its removal, across a change of leader. An
// immutable file beside it makes the leader remove the checkpoint in parts.
func TestLeaderEmptiesTrash(t *testing.T) {
	const interval = 40 * time.Second
	start := time.Date(2026, 11, 23, 12, 0, 0, 0, time.UTC)
	now := func() time.Time { return start.Add(time.Since(time.Date(2000, 1, 1, 0, 0, 0, 0, time.UTC))) }
	cfg := Config{Chunkservers: 1, MasterCount: 3}
	cfg.Master = func(c *master.Config) { c.Clock = now }
	cfg.Chunkserver = func(_ int, c *chunkserver.Config) { c.Clock = now }
	inMemory(t, cfg, func(ctx context.Context, t *testing.T, cl *Cluster) {
		check := func(err error) {
			t.Helper()
			if err != nil {
				t.Fatal(err)
			}
		}
		c, root := cl.dial(ctx, t).As(client.Caller{}), trash.Root("ann")
		err := c.Admin().SetSettings(ctx, map[string]string{"trash_interval": interval.String()})
		check(err)
		check(c.MkdirAll(ctx, root+"/Current/d", 0o700))
		mustWriteFile(ctx, t, c, root+"/Current/d/f", []byte("f"))
		mustWriteFile(ctx, t, c, root+"/Current/immutable", nil)
		check(c.SetFlags(ctx, root+"/Current/immutable", client.Immutable))

		time.Sleep(interval - time.Second)
		list, err := c.ReadDir(ctx, root)
		check(err)
		if len(list) != 1 || list[0].Name() == trash.Current {
			t.Fatalf("the trash has %v, want one checkpoint", list)
		}
		checkpoint := root + "/" + list[0].Name()
		wantContent(ctx, t, c, checkpoint+"/d/f", []byte("f"))

		check(cl.KillLeader(ctx))
		time.Sleep(interval)
		if _, err := c.Stat(ctx, checkpoint+"/d"); !errors.Is(err, client.ErrNotExist) {
			t.Errorf("the expired directory: %v", err)
		}
		wantContent(ctx, t, c, checkpoint+"/immutable", nil)
	})
}
