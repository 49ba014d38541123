package testcluster

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"dfs/client"
	"dfs/internal/dfs"
	"dfs/internal/dfserr"
	"dfs/internal/rpc"
	"dfs/internal/suite"
)

// homeCluster is a cluster in which only client a uses "/home". Calls to the master take a
// millisecond, so an operation that takes no time used write-back.
type homeCluster struct {
	*cached
	clientA *client.Client
	home    dfs.InodeID
	fault   atomic.Pointer[fault]
}

// fault is what happens to the calls of one method of the master.
type fault struct {
	method string
	rpc.Fault
}

func withHome(t *testing.T, opTimeout time.Duration, f func(w *homeCluster)) {
	withHomeAt(t, 1, opTimeout, f)
}

// withHomeAt is withHome with the given number of masters.
func withHomeAt(t *testing.T, masters int, opTimeout time.Duration, f func(w *homeCluster)) {
	withHomeIn(t, Config{MasterCount: masters}, opTimeout, f)
}

// withHomeIn is withHome on a cluster with the given masters, chunkservers and clients.
func withHomeIn(t *testing.T, base Config, opTimeout time.Duration, f func(w *homeCluster)) {
	w := &homeCluster{}
	cfg := Config{
		MasterCount: base.MasterCount, Master: base.Master, Chunkservers: base.Chunkservers, Chunkserver: base.Chunkserver,
		Faults: func(_ context.Context, _, method string) rpc.Fault {
			if f := w.fault.Load(); f != nil && method == "/dfs.v1.Master/"+f.method {
				return f.Fault
			}
			if strings.HasPrefix(method, "/dfs.v1.Master/") {
				return rpc.Fault{Delay: time.Millisecond}
			}
			return rpc.Fault{}
		},
		Client: func(c *client.Config) {
			c.CacheNames, c.OpTimeout = true, opTimeout
			if base.Client != nil {
				base.Client(c)
			}
		},
	}
	inMemory(t, cfg, func(ctx context.Context, t *testing.T, cl *Cluster) {
		w.cached = &cached{t: t, ctx: ctx, cl: cl, hostA: ClientHost(0)}
		a, err := cl.Client(ctx, "a")
		w.must(err)
		b, err := cl.Client(ctx, "b")
		w.must(err)
		w.a, w.b, w.clientA, w.clientB = a.Inodes(), b.Inodes(), a, b
		time.Sleep(time.Second) // of virtual time, as everywhere here: the caches are trusted
		w.home = w.mkdir(w.a, dfs.RootInode, "home")
		time.Sleep(time.Second) // the client has reserved inode numbers by then
		f(w)
		_, _ = a.Close(), b.Close()
	})
}

func (w *homeCluster) mkdir(c client.Inodes, parent dfs.InodeID, name string) dfs.InodeID {
	w.t.Helper()
	a, err := c.Make(w.ctx, nobody, parent, []byte(name), client.NewNode{Mode: 0o040755})
	w.must(err)
	return a.Inode
}

func (w *homeCluster) list(c client.Inodes, dir dfs.InodeID) []*client.FileInfo {
	w.t.Helper()
	page, err := c.ReadDir(w.ctx, nobody, dir, nil, 1000)
	w.must(err)
	return page.Entries
}

// file has client a make a file, and leaves it open.
func (w *homeCluster) file(dir dfs.InodeID, name string) *client.File {
	w.t.Helper()
	f, _, err := w.a.CreateFile(w.ctx, nobody, dir, []byte(name), 0o644, true, false)
	w.must(err)
	return f
}

func (w *homeCluster) write(f *client.File, text string) {
	w.t.Helper()
	_, err := f.LowLevel().WriteBackAt([]byte(text), 0)
	w.must(err)
}

func (w *homeCluster) read(c client.Inodes, inode dfs.InodeID) string {
	w.t.Helper()
	f, _, err := c.OpenFile(w.ctx, nobody, inode, true, false)
	w.must(err)
	p := make([]byte, 4)
	_, err = f.ReadAt(p, 0)
	w.must(err)
	w.must(f.Close())
	return string(p)
}

// Regression cases in which write-back changes were lost, blocked other clients, or exposed stale
// state.
func TestDirWriteBackCases(t *testing.T) {
	suite.Long(t)
	for name, run := range map[string]func(w *homeCluster){
		"two handles on one file": func(w *homeCluster) {
			f := w.file(w.home, "x")
			g, _, err := w.a.OpenFile(w.ctx, nobody, f.Inode(), true, true)
			w.must(err)
			w.write(f, "old!")
			w.write(g, "new!")
			time.Sleep(time.Second)
			p := make([]byte, 4)
			if _, err := f.ReadAt(p, 0); err != nil || string(p) != "new!" {
				w.t.Errorf("reads %q, %v", p, err)
			}
		},
		"written after it was moved to where others look": func(w *homeCluster) {
			f := w.file(w.home, "x")
			w.write(f, "old!")
			shared := w.mkdir(w.b, dfs.RootInode, "shared")
			w.must(w.a.Rename(w.ctx, nobody, w.home, []byte("x"), shared, []byte("x")))
			w.read(w.b, f.Inode())
			_, err := w.a.GetAttr(w.ctx, f.Inode())
			w.must(err)
			w.write(f, "new!")
			if got := w.read(w.b, f.Inode()); got != "new!" {
				w.t.Errorf("another reads %q", got)
			}
		},
		"directories in one another": func(w *homeCluster) {
			up, begun := w.home, time.Now()
			var made []dfs.InodeID
			for range dfs.WriteBackDepth {
				_, err := w.a.Make(w.ctx, nobody, up, []byte("sticky"), client.NewNode{Mode: 0o041711})
				w.must(err)
				up = w.mkdir(w.a, up, "dir")
				made = append(made, up)
				f := w.file(up, "x")
				w.write(f, "text")
				mode, uid, at := uint32(0o700), uint32(7), time.Unix(5, 7)
				_, err = w.a.SetAttr(w.ctx, nobody, up, client.AttrChange{Mode: &mode, UID: &uid, Mtime: &at})
				w.must(err)
			}
			if took := time.Since(begun); took > 0 {
				w.t.Errorf("making them takes %v", took)
			}
			w.mkdir(w.a, w.mkdir(w.a, up, "dir"), "dir")
			up = w.home
			for i, dir := range made {
				page, err := w.b.ReadDir(w.ctx, nobody, up, nil, 10)
				w.must(err)
				for _, e := range page.Entries {
					mine, err := w.a.Lookup(w.ctx, nobody, up, []byte(e.Name()))
					w.must(err)
					if e.Attr.Version = mine.Version; mine != e.Attr {
						w.t.Errorf("%d levels down %s is %+v, another sees %+v", i, e.Name(), mine, e.Attr)
					}
				}
				a, err := w.b.Lookup(w.ctx, nobody, up, []byte("dir"))
				w.must(err)
				if a.Inode != dir {
					w.t.Errorf("%d levels down another finds %+v", i, a)
				}
				x, err := w.b.Lookup(w.ctx, nobody, dir, []byte("x"))
				w.must(err)
				if got := w.read(w.b, x.Inode); got != "text" {
					w.t.Errorf("%d levels down another reads %q", i, got)
				}
				up = dir
			}
			w.must(w.a.SyncDir(w.ctx, up))
		},
		"directories removed again": func(w *homeCluster) {
			begun := time.Now()
			outer := w.mkdir(w.a, w.home, "outer")
			inner := w.mkdir(w.a, outer, "inner")
			w.must(w.file(inner, "x").Close())
			remove := func(dir dfs.InodeID, name string, isDir bool) {
				w.t.Helper()
				w.must(w.a.Remove(w.ctx, nobody, dir, []byte(name), isDir))
			}
			remove(inner, "x", false)
			remove(outer, "inner", true)
			remove(w.home, "outer", true)
			w.mkdir(w.a, w.home, "outer")
			if took := time.Since(begun); took > 0 {
				w.t.Errorf("that takes %v", took)
			}
			if _, _, err := w.a.CreateFile(w.ctx, nobody, inner, []byte("x"), 0o644, true, false); !errors.Is(err, dfserr.ErrStaleInode) && !errors.Is(err, dfserr.ErrNotExist) {
				w.t.Errorf("making a file in a directory that is gone: %v", err)
			}
			again := w.mkdir(w.a, w.home, "full")
			w.must(w.file(again, "x").Close())
			if err := w.a.Remove(w.ctx, nobody, w.home, []byte("full"), true); !errors.Is(err, dfserr.ErrNotEmpty) {
				w.t.Errorf("removing a directory with a file: %v", err)
			}
			for name, want := range map[string]int{"outer": 0, "full": 1} {
				a, err := w.b.Lookup(w.ctx, nobody, w.home, []byte(name))
				w.must(err)
				page, err := w.b.ReadDir(w.ctx, nobody, a.Inode, nil, 10)
				w.must(err)
				if len(page.Entries) != want || a.Inode == outer {
					w.t.Errorf("in %s another finds %d names", name, len(page.Entries))
				}
			}
			mine, err := w.a.GetAttr(w.ctx, w.home)
			w.must(err)
			theirs, err := w.b.GetAttr(w.ctx, w.home)
			w.must(err)
			if mine.Version = theirs.Version; mine != theirs {
				w.t.Errorf("the directory above is %+v, another sees %+v", mine, theirs)
			}
			w.must(w.a.SyncDir(w.ctx, w.home))
		},
		"old files and directories removed": func(w *homeCluster) {
			const dirs, files = 5, 100
			tree := w.mkdir(w.b, dfs.RootInode, "tree")
			for i := range dirs {
				dir := w.mkdir(w.b, tree, fmt.Sprint(i))
				for k := range files {
					f, _, err := w.b.CreateFile(w.ctx, nobody, dir, fmt.Append(nil, k), 0o644, true, false)
					w.must(err)
					w.must(f.Close())
				}
			}
			// One of them is open elsewhere, and another has a second name.
			page, err := w.b.ReadDir(w.ctx, nobody, tree, nil, dirs)
			w.must(err)
			first := page.Entries[0].Attr.Inode
			opened, err := w.b.Lookup(w.ctx, nobody, first, []byte("7"))
			w.must(err)
			f, _, err := w.b.OpenFile(w.ctx, nobody, opened.Inode, true, false)
			w.must(err)
			linked, err := w.b.Lookup(w.ctx, nobody, first, []byte("8"))
			w.must(err)
			_, err = w.b.Link(w.ctx, nobody, linked.Inode, dfs.RootInode, []byte("linked"))
			w.must(err)
			time.Sleep(20 * time.Second)

			begun := time.Now()
			for _, d := range w.list(w.a, tree) {
				for _, e := range w.list(w.a, d.Attr.Inode) {
					w.must(w.a.Remove(w.ctx, nobody, d.Attr.Inode, []byte(e.Name()), false))
					for _, inode := range []dfs.InodeID{opened.Inode, linked.Inode} {
						if e.Attr.Inode != inode {
							continue
						}
						if a, err := w.b.GetAttr(w.ctx, inode); err != nil || a.Nlink != e.Attr.Nlink-1 {
							w.t.Errorf("of %s another sees %+v, %v", e.Name(), a, err)
						}
					}
				}
				w.must(w.a.Remove(w.ctx, nobody, tree, []byte(d.Name()), true))
			}
			if took := time.Since(begun); took > dirs*files*time.Millisecond/5 {
				w.t.Errorf("removing %d files takes %v", dirs*files, took)
			}
			w.must(w.a.Remove(w.ctx, nobody, dfs.RootInode, []byte("tree"), true))
			if _, err := w.b.Lookup(w.ctx, nobody, dfs.RootInode, []byte("tree")); !errors.Is(err, dfserr.ErrNotExist) {
				w.t.Errorf("the tree that was removed: %v", err)
			}
			w.must(f.Close())
		},
		"an old directory removed by who was cut off": func(w *homeCluster) {
			tree := w.mkdir(w.b, dfs.RootInode, "tree")
			dir := w.mkdir(w.b, tree, "dir")
			time.Sleep(20 * time.Second)
			for _, d := range []dfs.InodeID{tree, dir} { // a gets the delegations
				for range 5 {
					w.must(w.file(d, "x").Close())
					w.must(w.a.Remove(w.ctx, nobody, d, []byte("x"), false))
					time.Sleep(time.Second)
				}
			}
			w.list(w.a, tree)
			w.list(w.a, dir)
			time.Sleep(time.Second)
			begun := time.Now()
			w.cl.Net.Cut(w.hostA, MasterHost)
			w.must(w.a.Remove(w.ctx, nobody, tree, []byte("dir"), true))
			if d := time.Since(begun); d != 0 {
				w.t.Fatalf("removing the directory takes %v", d)
			}
			// Another client that knows the directory lists it before a's changes arrive.
			if n := len(w.list(w.b, dir)); n != 0 {
				w.t.Fatalf("%d names", n)
			}
			w.t.Logf("another was answered after %v", time.Since(begun))
			w.cl.Net.Heal(w.hostA, MasterHost)
			time.Sleep(5 * time.Second)
			f, _, err := w.b.CreateFile(w.ctx, nobody, dir, []byte("y"), 0o644, true, false)
			if err != nil {
				w.t.Errorf("the directory has gone after another was told that it is there: %v", err)
				return
			}
			w.must(f.Close())
		},
		"a plain write waits": func(w *homeCluster) {
			f := w.file(w.home, "x")
			begun := time.Now()
			_, err := f.WriteAt([]byte("x"), 0)
			w.must(err)
			if time.Since(begun) == 0 {
				w.t.Error("it returns before the master has the bytes")
			}
		},
		"unlinked while another has it open": func(w *homeCluster) {
			w.must(w.file(w.home, "x").Close())
			a, err := w.b.Lookup(w.ctx, nobody, w.home, []byte("x"))
			w.must(err)
			_, _, err = w.b.OpenFile(w.ctx, nobody, a.Inode, true, false)
			w.must(err)
			time.Sleep(20 * time.Second)
			w.must(w.file(w.home, "y").Close()) // returns the delegation
			time.Sleep(time.Second)
			w.must(w.a.Remove(w.ctx, nobody, w.home, []byte("x"), false))
			if a, err = w.b.GetAttr(w.ctx, a.Inode); err != nil || a.Nlink != 0 {
				w.t.Errorf("another sees %+v, %v", a, err)
			}
		},
		"moved out of a tree that another removes": func(w *homeCluster) {
			tree := w.mkdir(w.b, dfs.RootInode, "tree")
			dir := w.mkdir(w.a, tree, "dir")
			w.must(w.file(dir, "x").Close())
			w.fault.Store(&fault{"ChangeNames", rpc.Fault{Delay: 400 * time.Millisecond}})
			w.must(w.a.Rename(w.ctx, nobody, dir, []byte("x"), w.home, []byte("x")))
			w.must(w.clientB.RemoveAll(w.ctx, "/tree"))
			time.Sleep(20 * time.Second)
			if _, err := w.b.Lookup(w.ctx, nobody, w.home, []byte("x")); err != nil {
				w.t.Errorf("the file that was saved has gone: %v", err)
			}
		},
		"moved by another while it is cut off": func(w *homeCluster) {
			dir := w.mkdir(w.a, w.home, "dir")
			w.must(w.file(w.home, "x").Close())
			w.must(w.a.SyncDir(w.ctx, w.home))
			w.cl.Net.Cut(MasterHost, w.hostA)
			moved := make(chan error, 1)
			go func() { moved <- w.a.Rename(w.ctx, nobody, w.home, []byte("x"), dir, []byte("mine")) }()
			w.must(w.b.Rename(w.ctx, nobody, w.home, []byte("x"), dfs.RootInode, []byte("theirs")))
			w.cl.Net.Heal(MasterHost, w.hostA)
			if err := <-moved; !errors.Is(err, dfserr.ErrNotExist) {
				w.t.Errorf("its own rename: %v", err)
			}
			w.must(w.a.SyncDir(w.ctx, w.home)) // no loss is left unreported
		},
		"rmdir after the last file": func(w *homeCluster) {
			tree := w.mkdir(w.b, dfs.RootInode, "tree")
			dir := w.mkdir(w.a, tree, "dir")
			w.must(w.file(dir, "x").Close())
			w.must(w.a.Remove(w.ctx, nobody, dir, []byte("x"), false))
			w.mkdir(w.b, tree, "other")
			w.must(w.a.Remove(w.ctx, nobody, tree, []byte("dir"), true))
		},
		"a close overtakes the making": func(w *homeCluster) {
			w.fault.Store(&fault{"ChangeNames", rpc.Fault{Delay: 1200 * time.Millisecond}})
			f := w.file(w.home, "x")
			g, _, err := w.a.OpenFile(w.ctx, nobody, f.Inode(), true, false)
			w.must(err)
			time.Sleep(20 * time.Millisecond)
			w.must(f.Close())
			time.Sleep(3 * time.Second)
			w.must(w.b.Remove(w.ctx, nobody, w.home, []byte("x"), false))
			time.Sleep(3 * time.Second)
			if _, err := w.a.GetAttr(w.ctx, g.Inode()); err != nil {
				w.t.Errorf("a file that is open has gone: %v", err)
			}
		},
		"more than one message takes": func(w *homeCluster) {
			who := client.Caller{Groups: make([]uint32, 1200)}
			for i := range 200 {
				f, _, err := w.a.CreateFile(w.ctx, who, w.home, fmt.Appendf(nil, "groups%d", i), 0o644, true, false)
				w.must(err)
				w.must(f.Close())
				g := w.file(w.home, fmt.Sprint("full", i))
				w.write(g, strings.Repeat("x", dfs.InlineMax))
				dir := w.mkdir(w.a, w.home, fmt.Sprint("dir", i))
				w.must(w.a.Rename(w.ctx, nobody, w.home, fmt.Appendf(nil, "full%d", i), dir, []byte("x")))
			}
			w.must(w.a.SyncDir(w.ctx, w.home))
		},
		"an answer with inode numbers is lost": func(w *homeCluster) {
			for i := range dfs.InodeSpan/2 + 100 {
				if i == dfs.InodeSpan/2-10 {
					_ = w.a.SyncDir(w.ctx, w.home)
					w.fault.Store(&fault{"ChangeNames", rpc.Fault{DropReply: true}})
				}
				_ = w.file(w.home, fmt.Sprint("a", i)).Close()
			}
			_ = w.a.SyncDir(w.ctx, w.home) // reports that some may be lost
			w.fault.Store(nil)
			time.Sleep(10 * time.Second)
			for i := range 10 {
				w.must(w.file(w.home, fmt.Sprint("b", i)).Close())
				time.Sleep(time.Second)
				w.must(w.a.SyncDir(w.ctx, w.home))
			}
		},
		"no master answers for longer than an operation may take": func(w *homeCluster) {
			w.must(w.file(w.home, "old").Close())
			w.must(w.a.SyncDir(w.ctx, w.home))
			w.fault.Store(&fault{"ChangeNames", rpc.Fault{DropRequest: true}})
			f := w.file(w.home, "new")
			w.write(f, "text")
			w.must(w.file(w.home, "closed").Close())
			w.must(w.a.Remove(w.ctx, nobody, w.home, []byte("old"), false))
			if err := w.a.SyncDir(w.ctx, w.home); !errors.Is(err, dfserr.ErrUnavailable) {
				w.t.Errorf("a sync meanwhile: %v", err)
			}
			if err := f.Sync(w.ctx); !errors.Is(err, dfserr.ErrUnavailable) {
				w.t.Errorf("a sync of the file meanwhile: %v", err)
			}
			time.Sleep(time.Minute)
			w.fault.Store(nil)
			w.must(w.a.SyncDir(w.ctx, w.home))
			w.must(f.Close())
			for name, want := range map[string]bool{"old": false, "new": true, "closed": true} {
				if _, err := w.b.Lookup(w.ctx, nobody, w.home, []byte(name)); (err == nil) != want || err != nil && !errors.Is(err, dfserr.ErrNotExist) {
					w.t.Errorf("%s: %v", name, err)
				}
			}
			if got := w.read(w.b, f.Inode()); got != "text" {
				w.t.Errorf("another reads %q", got)
			}
		},
		"behind again after a rest": func(w *homeCluster) {
			time.Sleep(10 * time.Minute)
			for i := range 10 {
				_, err := w.a.GetAttr(w.ctx, w.home) // as the kernel asks
				w.must(err)
				_, _ = w.a.Lookup(w.ctx, nobody, w.home, fmt.Appendf(nil, "x%d", i))
				begun := time.Now()
				w.must(w.file(w.home, fmt.Sprint("x", i)).Close())
				if d := time.Since(begun); d != 0 && i == 9 {
					w.t.Errorf("takes %v", d)
				}
				time.Sleep(time.Second)
			}
		},
	} {
		t.Run(name, func(t *testing.T) { withHome(t, 10*time.Second, run) })
	}
}

// A stuck call blocks neither this client's other operations in a directory, nor other clients'
// lookups there.
func TestDirWriteBackBesideAStuckCall(t *testing.T) {
	withHome(t, 10*time.Minute, func(w *homeCluster) {
		w.must(w.file(w.home, "x").Close())
		other := w.mkdir(w.a, dfs.RootInode, "other")
		w.must(w.a.SyncDir(w.ctx, w.home))
		w.fault.Store(&fault{"Truncate", rpc.Fault{DropRequest: true}})
		x, err := w.a.Lookup(w.ctx, nobody, w.home, []byte("x"))
		w.must(err)
		ctx, cancel := context.WithCancel(w.ctx)
		stuck := make(chan struct{})
		go func() {
			defer close(stuck)
			_, _ = w.a.Truncate(ctx, nobody, x.Inode, 5000, false)
		}()
		go func() { // until all request numbers are taken
			mode := uint32(0o700)
			for ctx.Err() == nil {
				_, _ = w.a.SetAttr(ctx, nobody, other, client.AttrChange{Mode: &mode})
			}
		}()
		time.Sleep(10 * time.Second)
		begun := time.Now()
		w.must(w.file(w.home, "y").Close())
		_, err = w.b.Lookup(w.ctx, nobody, w.home, []byte("y"))
		w.must(err)
		if d := time.Since(begun); d > time.Second {
			w.t.Errorf("another waited for %v", d)
		}
		cancel()
		<-stuck
		w.fault.Store(nil)
	})
}

// holder is a client.Holder that calls a function on each invalidation.
type holder func()

func (h holder) Forget(...dfs.InodeID) { h() }
func (h holder) ForgetAll()            {}

// TestWhileADirectoryIsRemoved creates a file in a directory, and writes to an existing one, after
// the directory's removal is applied but before it returns.
func TestWhileADirectoryIsRemoved(t *testing.T) {
	withHome(t, 10*time.Second, func(w *homeCluster) {
		dir := w.mkdir(w.a, w.home, "dir")
		f := w.file(dir, "unlinked")
		w.must(w.a.Remove(w.ctx, nobody, dir, []byte("unlinked"), false))
		var made, wrote error
		var once sync.Once
		w.a.HeldBy(holder(func() {
			once.Do(func() {
				w.a.HeldBy(nil)
				_, _, made = w.a.CreateFile(w.ctx, nobody, dir, []byte("x"), 0o644, true, false)
				_, wrote = f.LowLevel().WriteBackAt([]byte("text"), 0)
			})
		}))
		w.must(w.a.Remove(w.ctx, nobody, w.home, []byte("dir"), true))
		if made == nil {
			t.Error("a file was made in a directory that was removed")
		}
		w.must(wrote)
		if got := w.read(w.a, f.Inode()); got != "text" {
			t.Errorf("reads %q", got)
		}
		w.must(f.Sync(w.ctx))
		w.must(w.a.SyncDir(w.ctx, w.home))
	})
}
