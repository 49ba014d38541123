package testcluster

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"os"
	"testing"
	"time"

	"dfs/chunkserver"
	"dfs/internal/dfs"
	"dfs/internal/suite"
	"dfs/internal/vfs/vfstest"
)

// TestNoSpaceForRepairs: the disks are two thirds full, and two of five chunkservers go away for
// long, one after the other, so that not all repairs fit. The master orders no copy that does not
// fit. When the two return, their replicas are reused, all servers are about equally full, and new
// files fit.
func TestNoSpaceForRepairs(t *testing.T) {
	suite.Long(t)
	cfg := Config{Chunkservers: 5, Chunkserver: func(i int, c *chunkserver.Config) { c.Disks[0].FS.(*vfstest.Mem).SetCapacity(64 * dfs.MiB) }}
	forWeeks(t, cfg, func(ctx context.Context, t *testing.T, cl *Cluster) {
		const size = 2 * dfs.MiB
		c := cl.dial(ctx, t)
		files := map[string][]byte{}
		for i := range 36 {
			path := fmt.Sprint("/f", i)
			files[path] = pattern(size, uint64(i))
			mustWriteFile(ctx, t, c, path, files[path])
		}
		time.Sleep(time.Minute)
		sent := func() (mib int64) {
			for i := range 5 {
				out, _ := cl.Net.Carried(ChunkserverHost(i))
				mib += out / dfs.MiB
			}
			return mib
		}
		cl.kills(ctx, t, 0)
		time.Sleep(10 * time.Minute)
		cl.kills(ctx, t, 1)
		time.Sleep(10 * time.Minute)
		for i := range 12 { // so that some replicas on the absent servers become stale
			path := fmt.Sprint("/f", i)
			f, err := c.OpenFile(ctx, path, os.O_RDWR, 0)
			check(t, err)
			data := pattern(10_000, uint64(i))
			_, err = f.WriteAt(data, 1000)
			if err = errors.Join(err, f.Sync(ctx), f.Close()); err != nil { // out of space: the write may or may not have been applied
				delete(files, path)
				continue
			}
			copy(files[path][1000:], data)
		}
		before := sent()
		time.Sleep(20 * time.Minute)
		if n := sent() - before; n > 100 {
			t.Errorf("in 20 minutes in which nobody writes chunkservers have sent %d MiB, for copies that have no room", n)
		}
		cl.starts(ctx, t, 0)
		time.Sleep(5 * time.Minute)
		cl.starts(ctx, t, 1)
		time.Sleep(2 * time.Minute)
		r := awaitIdle(t, c, 10*time.Minute)
		least, most := r.Servers[0].Used, r.Servers[0].Used
		for _, s := range r.Servers {
			least, most = min(least, s.Used), max(most, s.Used)
		}
		if r.UnderReplicated > 0 || r.Missing > 0 || most-least > 20*dfs.MiB {
			t.Errorf("all are back: under-replicated %d, missing %d, the emptiest has %d MiB, the fullest %d MiB", r.UnderReplicated, r.Missing, least/dfs.MiB, most/dfs.MiB)
		}
		for i := range 8 {
			if err := c.WriteFile(ctx, fmt.Sprint("/new", i), pattern(size, 1), 0o644); err != nil {
				t.Errorf("new file %d: %v", i, err)
			}
		}
		if r = awaitIdle(t, c, 10*time.Minute); r.UnderReplicated > 0 {
			t.Errorf("after eight new files %d chunks lack replicas; %d of %d MiB are free", r.UnderReplicated, r.Totals.Free/dfs.MiB, r.Totals.Capacity/dfs.MiB)
		}
		for path, want := range files {
			if got, err := c.ReadFile(ctx, path); !bytes.Equal(got, want) {
				t.Errorf("%s: %d bytes, %v", path, len(got), err)
			}
		}
	})
}
