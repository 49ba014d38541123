package client_test

import (
	"context"
	"fmt"
	"testing"
	"time"

	"dfs/client"
	"dfs/fusefs"
	"dfs/internal/bubble"
	"dfs/internal/dfs"
	"dfs/testcluster"
)

// Two mounts write alternately. Their hosts' clocks are both wrong, and two seconds apart. All
// timestamps follow the order of events, whether the leader or a mount sets them.
func TestClockSkew(t *testing.T) {
	dir := t.TempDir()
	bubble.Test(t, func(t *testing.T) {
		ctx, who := context.Background(), client.Caller{}
		cl, err := testcluster.Start(ctx, testcluster.Config{Dir: dir, Client: func(c *client.Config) { c.CacheNames = true }})
		check(t, err)
		defer func() { check(t, cl.Close()) }()
		var clients [2]*client.Client
		var mounts [2]fusefs.Backend
		for i, ahead := range []time.Duration{time.Second, -time.Second} {
			c, err := cl.Client(ctx, fmt.Sprint(i))
			check(t, err)
			defer func() { check(t, c.Close()) }()
			c.SetHostClock(ahead)
			clients[i], mounts[i] = c, fusefs.SDK(c)
		}
		time.Sleep(time.Minute) // until keep-alive replies have arrived
		shared, err := mounts[0].Make(ctx, who, dfs.RootInode, []byte("shared"), client.NewNode{Mode: 0o100644})
		check(t, err)

		for turn := range 6 {
			by := turn % 2
			m, begun := mounts[by], time.Now()
			dated := func(what string, a fusefs.Attr, err error) {
				t.Helper()
				check(t, err)
				if at := time.Unix(0, a.MtimeNS); at.Before(begun) || at.After(time.Now()) {
					t.Errorf("turn %d, mount %d: %s is dated %v after the turn began, %v ago", turn, by, what, at.Sub(begun), time.Since(begun))
				}
			}
			dir, err := m.Make(ctx, who, dfs.RootInode, fmt.Append(nil, turn), client.NewNode{Mode: 0o040755})
			dated("a directory", dir, err)
			time.Sleep(100 * time.Millisecond) // until the mount has a delegation on the directory
			f, made, err := m.Create(ctx, who, dir.Inode, []byte("f"), client.NewNode{Mode: 0o644}, true, false)
			dated("a new file", made, err)
			if made.MtimeNS <= dir.MtimeNS {
				t.Errorf("turn %d, mount %d: a file is dated %v before its directory was made", turn, by, time.Duration(dir.MtimeNS-made.MtimeNS))
			}
			time.Sleep(time.Millisecond)
			check(t, f.Close(ctx))
			f, _, err = m.Open(ctx, who, shared.Inode, true, true, false)
			check(t, err)
			check(t, f.WriteAt(ctx, make([]byte, 2*dfs.InlineMax), 0, true))
			check(t, f.Close(ctx))
			time.Sleep(time.Millisecond)
			for _, m := range mounts {
				a, err := m.Lookup(ctx, who, dir.Inode, []byte("f"))
				dated("a new file, later", a, err)
				a, err = m.GetAttr(ctx, dir.Inode)
				dated("a directory with a new file", a, err)
				a, err = m.GetAttr(ctx, shared.Inode)
				dated("a written file", a, err)
			}
		}

		// A mount of an earlier release dates files by the clock of its host.
		old, _, err := clients[0].Inodes().OpenFile(ctx, client.Caller{}, shared.Inode, true, true)
		check(t, err)
		must[int](t)(old.WriteAt(make([]byte, 2*dfs.InlineMax), 0))
		check(t, old.LowLevel().Record(ctx, func() time.Time { return time.Now().Add(2 * time.Second) }))
		check(t, old.Close())
		before, err := mounts[1].GetAttr(ctx, shared.Inode)
		check(t, err)
		f, _, err := mounts[1].Open(ctx, who, shared.Inode, true, true, false)
		check(t, err)
		check(t, f.WriteAt(ctx, make([]byte, 2*dfs.InlineMax), 0, true))
		check(t, f.Close(ctx))
		after, err := mounts[0].GetAttr(ctx, shared.Inode)
		check(t, err)
		if after.MtimeNS <= before.MtimeNS {
			t.Errorf("a write has dated a file back by %v", time.Duration(before.MtimeNS-after.MtimeNS))
		}
	})
}
