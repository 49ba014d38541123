package testcluster

import (
	"errors"
	"fmt"
	"sync/atomic"
	"testing"
	"time"

	"dfs/client"
	"dfs/internal/dfs"
	"dfs/internal/dfserr"
	"dfs/internal/suite"
	"dfs/master"
)

func asyncClose(c *client.Config) { c.AsyncClose = true }

// withAsyncClose is withHome for clients with AsyncClose.
func withAsyncClose(t *testing.T, masters int, f func(w *homeCluster)) {
	withHomeIn(t, Config{MasterCount: masters, Client: asyncClose}, time.Minute, func(w *homeCluster) {
		w.learnFreeSpace()
		f(w)
	})
}

// learnFreeSpace lets client a write small files before they have a chunk.
func (w *homeCluster) learnFreeSpace() {
	w.must(w.whole("first", 5000).Close())
	w.must(w.a.SyncDir(w.ctx, w.home))
}

// closedAt is the modification time of the files that closeNew makes.
var closedAt = time.Unix(1234, 0)

// closeNew has client a create, write and close a file, as a mount does. The close must not wait.
func (w *homeCluster) closeNew(name string, size int) dfs.InodeID {
	w.t.Helper()
	f, at := w.file(w.home, name), func() time.Time { return closedAt }
	_, err := f.LowLevel().WriteBackAt(pattern(size, 3), 0)
	w.must(err)
	begun := time.Now()
	w.must(f.LowLevel().RecordAsync(w.ctx, at))
	w.must(f.LowLevel().CloseAsync(w.ctx, at, func() {}))
	if took := time.Since(begun); took > 0 {
		w.t.Errorf("the close of %s takes %v", name, took)
	}
	return f.Inode()
}

// syncAgain has client a reopen and sync a file.
func (w *homeCluster) syncAgain(inode dfs.InodeID) error {
	f, _, err := w.a.OpenFile(w.ctx, nobody, inode, true, false)
	if err != nil {
		return err
	}
	return errors.Join(f.Sync(w.ctx), f.Close())
}

func TestAsyncCloseIsVisibleAtOnce(t *testing.T) {
	for _, size := range []int{100, 20_000, 300_000} {
		t.Run(fmt.Sprint(size), func(t *testing.T) {
			withAsyncClose(t, 1, func(w *homeCluster) {
				w.links(func(cs string) { w.cl.Net.SetDelay(w.hostA, cs, 10*time.Millisecond) })
				w.closeNew("f", size)
				a, err := w.b.Lookup(w.ctx, nobody, w.home, []byte("f"))
				w.must(err)
				if a.Size != int64(size) || size > dfs.InlineMax && !a.Mtime.Equal(closedAt) {
					t.Errorf("another client sees %d bytes, modified at %v", a.Size, a.Mtime)
				}
				w.wantFile("f", pattern(size, 3))
			})
		})
	}
}

// TestAsyncCloseSharesCommits closes a file every millisecond, and counts the Raft entries.
func TestAsyncCloseSharesCommits(t *testing.T) {
	suite.Long(t)
	const files = 150
	withAsyncClose(t, 3, func(w *homeCluster) {
		index := func(name string) dfs.Index {
			w.must(w.clientB.WriteFile(w.ctx, name, nil, 0o644))
			info, err := w.clientB.Stat(w.ctx, name)
			w.must(err)
			return info.Attr.Version
		}
		before := index("/before")
		for i := range files {
			w.closeNew(fmt.Sprint(i), 1000+i%3*3000)
			time.Sleep(time.Millisecond)
		}
		time.Sleep(400 * time.Millisecond)
		if p := w.clientA.Inodes().Pending(); !p.None() {
			t.Errorf("still pending: %v", p)
		}
		if n := index("/after") - before; n > files/10 {
			t.Errorf("%d files take %d Raft entries", files, n)
		}
		for i := range files {
			w.wantFile(fmt.Sprint(i), pattern(1000+i%3*3000, 3))
		}
	})
}

// TestAsyncCloseThenDeath ends a client right after a call that must have waited for its closed
// files.
func TestAsyncCloseThenDeath(t *testing.T) {
	suite.Long(t)
	for name, then := range map[string]func(w *homeCluster, small, large dfs.InodeID) error{
		"fsync of the files": func(w *homeCluster, small, large dfs.InodeID) error {
			return errors.Join(w.syncAgain(small), w.syncAgain(large))
		},
		"fsync of the directory": func(w *homeCluster, _, _ dfs.InodeID) error { return w.a.SyncDir(w.ctx, w.home) },
		"flush":                  func(w *homeCluster, _, _ dfs.InodeID) error { return w.clientA.Inodes().SyncFS(w.ctx) },
		"unmount":                func(w *homeCluster, _, _ dfs.InodeID) error { return w.clientA.Close() },
		"a rename that replaces a file": func(w *homeCluster, _, _ dfs.InodeID) error {
			return w.a.Rename(w.ctx, nobody, w.home, []byte("first0"), w.home, []byte("first1"))
		},
	} {
		t.Run(name, func(t *testing.T) {
			withAsyncClose(t, 1, func(w *homeCluster) {
				w.links(func(cs string) { w.cl.Net.SetDelay(w.hostA, cs, 20*time.Millisecond) })
				w.must(then(w, w.closeNew("small", 100), w.closeNew("large", 20_000)))
				if p := w.clientA.Inodes().Pending(); p.Files > 0 {
					t.Errorf("still pending: %v", p)
				}
				w.cl.Net.Pause(w.hostA)
				defer w.cl.Net.Resume(w.hostA)
				w.wantFile("small", pattern(100, 3))
				w.wantFile("large", pattern(20_000, 3))
			})
		})
	}
}

// TestAsyncCloseCutOff partitions a client while another one wants its directory.
func TestAsyncCloseCutOff(t *testing.T) {
	withAsyncClose(t, 1, func(w *homeCluster) {
		w.must(w.syncAgain(w.closeNew("synced", 20_000)))
		w.cl.Net.Pause(w.hostA)
		lost := map[string]dfs.InodeID{"small": w.closeNew("small", 100), "large": w.closeNew("large", 20_000)}
		w.wantFile("synced", pattern(20_000, 3))
		w.cl.Net.Resume(w.hostA)
		if err := w.a.SyncDir(w.ctx, w.home); !errors.Is(err, dfserr.ErrBehindLost) {
			t.Errorf("the fsync of the directory returns %v", err)
		}
		if n := w.clientA.Inodes().Pending().LostFiles; n != len(lost) {
			t.Errorf("the client reports %d lost files, want %d", n, len(lost))
		}
		for name, inode := range lost {
			if _, err := w.b.Lookup(w.ctx, nobody, w.home, []byte(name)); !errors.Is(err, dfserr.ErrNotExist) {
				t.Errorf("another client looks up %s: %v", name, err)
			}
			if w.syncAgain(inode) == nil {
				t.Errorf("the fsync of %s succeeds", name)
			}
		}
		w.must(w.a.SyncDir(w.ctx, w.home))
	})
}

func TestAsyncCloseOnFullDisks(t *testing.T) {
	suite.Long(t)
	withFillingDisksIn(t, Config{Client: asyncClose}, func(w *homeCluster, setFull func(bool)) {
		w.learnFreeSpace()
		setFull(true)
		w.closeNew("small", 100)
		w.closeNew("new", 20_000)
		large := w.closeNew("large", 20_000)
		if err := w.a.SyncDir(w.ctx, w.home); !errors.Is(err, dfserr.ErrNoSpace) {
			t.Errorf("the fsync of the directory returns %v", err)
		}
		if n := w.clientA.Inodes().Pending().LostFiles; n != 2 {
			t.Errorf("the client reports %d lost files, want 2", n)
		}
		setFull(false)
		time.Sleep(100 * time.Millisecond) // The open would share the fate of an activation that is under way.
		if err := w.syncAgain(large); !errors.Is(err, dfserr.ErrNoSpace) {
			t.Errorf("the fsync of a lost file returns %v", err)
		}
		if err := w.a.Rename(w.ctx, nobody, w.home, []byte("new"), w.home, []byte("small")); !errors.Is(err, dfserr.ErrNoSpace) {
			t.Errorf("the rename of a lost file over another returns %v", err)
		}
		w.wantFile("small", pattern(100, 3))
	})
}

// TestAsyncCloseOutlastsFullMaster fills the master's disk between a close and its commit.
func TestAsyncCloseOutlastsFullMaster(t *testing.T) {
	suite.Long(t)
	const tib = 1 << 40
	var used atomic.Int64
	cfg := Config{Client: asyncClose, Master: func(c *master.Config) {
		c.DiskUsage = func() (int64, int64, error) { return tib, tib - used.Load(), nil }
	}}
	withHomeIn(t, cfg, time.Minute, func(w *homeCluster) {
		w.closeNew("f", 100)
		used.Store(tib)
		time.Sleep(10 * time.Second)
		used.Store(0)
		w.wantFile("f", pattern(100, 3))
	})
}

// TestAsyncCloseOfOldFileWaits checks that only new files are closed early.
func TestAsyncCloseOfOldFileWaits(t *testing.T) {
	withAsyncClose(t, 1, func(w *homeCluster) {
		inode := w.closeNew("f", 20_000)
		w.wantFile("f", pattern(20_000, 3))
		time.Sleep(10 * time.Second) // until the leader grants file delegations again
		w.links(func(cs string) { w.cl.Net.SetDelay(w.hostA, cs, 20*time.Millisecond) })
		f, _, err := w.a.OpenFile(w.ctx, nobody, inode, true, true)
		w.must(err)
		w.write(f, "new!")
		w.must(f.LowLevel().CloseAsync(w.ctx, time.Now, func() {}))
		if p := w.clientA.Inodes().Pending(); !p.None() {
			t.Errorf("still pending: %v", p)
		}
	})
}

// TestIntentsShareCommits closes an inline file every few milliseconds with the default options.
func TestIntentsShareCommits(t *testing.T) {
	withHome(t, time.Minute, func(w *homeCluster) {
		most := 0
		for i := range 20 {
			f := w.file(w.home, fmt.Sprint(i))
			w.write(f, "text")
			w.must(f.Close())
			most = max(most, w.clientA.Inodes().Pending().Changes)
			time.Sleep(2 * time.Millisecond)
		}
		if most < 30 {
			t.Errorf("at most %d of 40 changes wait for one commit", most)
		}
		time.Sleep(200 * time.Millisecond)
		if p := w.clientA.Inodes().Pending(); !p.None() {
			t.Errorf("still pending: %v", p)
		}
	})
}
