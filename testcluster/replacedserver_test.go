package testcluster

import (
	"context"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"dfs/client"
	"dfs/internal/auth"
	"dfs/internal/dfs"
	"dfs/internal/join"
	"dfs/internal/vfs/vfstest"
)

// 'dfs join --replace' used to drop the only whole log, if no read had met the damage of the other.
func TestReplacementKeepsTheOnlyWholeLog(t *testing.T) {
	disks, on := disksOf(2, vfstest.NewCrashable)
	forWeeks(t, Config{Chunkservers: 2, Certificates: true, Chunkserver: on}, func(ctx context.Context, t *testing.T, cl *Cluster) {
		time.Sleep(dfs.SyncInterval + time.Second)
		s, data := &blackoutSite{Cluster: cl, t: t, ctx: ctx, c: cl.dial(ctx, t), disks: disks}, pattern(400_000, 1)
		s.putSynced("/f", data[:200_000])
		s.open("/f", data[200_000:], 200_000) // a close would mark the chunk, and the next leader would examine it
		_, log := s.logOf("/f", 0)
		check(t, cl.KillMaster(ctx))
		cl.kills(ctx, t, 0, 1)
		check(t, disks[0].Corrupt(log, func(b []byte) { b[300_000] ^= 1 }))
		check(t, cl.StartMaster(ctx))
		cl.starts(ctx, t, 0)
		time.Sleep(2 * time.Minute)

		c := cl.admin(ctx, t)
		defer c.Close()
		text, err := c.Admin().CreateJoinToken(ctx, client.TokenOptions{Role: string(auth.Chunkserver), Life: time.Hour, Joins: 1})
		check(t, err)
		token, err := auth.ParseToken(text)
		check(t, err)
		key, err := join.KeptKey(filepath.Join(cl.cfg.Dir, "replacing.key"))
		check(t, err)
		_, _, err = key.Replace(ctx, cl.network("spare"), cl.Masters(), token, dfs.ServerID(2).String())
		if err == nil || !strings.Contains(err.Error(), "no complete replica") {
			t.Fatalf("the replacement returns %v, want a refusal", err)
		}
		cl.starts(ctx, t, 1)
		wantContent(ctx, t, c, "/f", data)
	})
}
