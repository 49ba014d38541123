package testcluster

import (
	"testing"
	"time"

	"dfs/internal/dfs"
	"dfs/internal/rpc"
	"dfs/internal/suite"
)

// A client that has not used its cache for five minutes sends keep-alive messages only rarely, but
// its delegations are usable for two more seconds. These tests start write-back then, make it slow,
// and let another client recall the delegation. The leader must wait for the holder.

// nearlyIdle is a time after a client's last call at which it has stopped renewing its trust, and
// the trust has not lapsed yet.
const nearlyIdle = 5*time.Minute + 1200*time.Millisecond

func TestIdleClientKeepsNewNames(t *testing.T) {
	suite.Long(t)
	withHomeIn(t, Config{Chunkservers: 1}, time.Minute, func(w *homeCluster) {
		w.list(w.a, dfs.RootInode) // a cache miss, after which the client renews its trust
		w.must(w.file(w.home, "old").Close())
		time.Sleep(nearlyIdle)
		w.fault.Store(&fault{"ChangeNames", rpc.Fault{Delay: 4 * time.Second}})
		w.file(w.home, "new")
		w.must(w.a.Rename(w.ctx, nobody, w.home, []byte("old"), w.home, []byte("renamed")))
		if p := w.clientA.Inodes().Pending(); p.Changes != 2 {
			t.Errorf("pending: %v, want both changes", p)
		}
		if list := w.list(w.b, w.home); len(list) != 2 || list[0].Name() != "new" || list[1].Name() != "renamed" {
			t.Errorf("another client lists %d names, want new and renamed", len(list))
		}
		if err := w.a.SyncDir(w.ctx, w.home); err != nil {
			t.Errorf("the fsync of the directory returns %v", err)
		}
	})
}

func TestIdleClientKeepsWrites(t *testing.T) {
	suite.Long(t)
	withHomeIn(t, Config{Chunkservers: 3}, time.Minute, func(w *homeCluster) {
		f := w.file(w.home, "f")
		_, err := f.LowLevel().WriteBackAt(pattern(100_000, 3), 0)
		w.must(err)
		w.must(f.Sync(w.ctx))
		time.Sleep(nearlyIdle)
		w.links(func(cs string) { w.cl.Net.SetDelay(w.hostA, cs, 3*time.Second) })
		defer time.AfterFunc(4*time.Second, func() {
			w.links(func(cs string) { w.cl.Net.SetDelay(w.hostA, cs, 0) })
		}).Stop()
		w.write(f, "new!")
		if p := w.clientA.Inodes().Pending(); p.Files != 1 {
			t.Errorf("pending: %v, want the write", p)
		}
		if got := w.read(w.b, f.Inode()); got != "new!" {
			t.Errorf("another client reads %q", got)
		}
		if err := f.Close(); err != nil {
			t.Errorf("the close returns %v", err)
		}
	})
}
