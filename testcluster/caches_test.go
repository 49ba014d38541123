package testcluster

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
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

// cached is a cluster with two clients that cache what is in "/d", and a count of the calls for
// attributes.
type cached struct {
	t       *testing.T
	ctx     context.Context
	cl      *Cluster
	a, b    client.Inodes
	clientA *client.Client
	clientB *client.Client
	hostA   string
	dir     dfs.InodeID
	file    dfs.InodeID
	calls   *atomic.Int64 // for attributes
	all     *atomic.Int64 // of the master's unary methods
	earlier *client.File  // of client a, on the file
}

var nobody = client.Caller{}

func withCaches(t *testing.T, f func(w *cached)) {
	calls, all := &atomic.Int64{}, &atomic.Int64{}
	cfg := Config{
		Faults: func(_ context.Context, _, method string) rpc.Fault {
			if method == "/dfs.v1.Master/GetAttr" {
				calls.Add(1)
			}
			if strings.HasPrefix(method, "/dfs.v1.Master/") {
				all.Add(1)
			}
			return rpc.Fault{}
		},
		Client: func(c *client.Config) { c.CacheNames = true; c.OpTimeout = 5 * time.Minute },
	}
	inMemory(t, cfg, func(ctx context.Context, t *testing.T, cl *Cluster) {
		w := &cached{t: t, ctx: ctx, cl: cl, hostA: ClientHost(0), calls: calls, all: all}
		a, err := cl.Client(ctx, "a")
		w.must(err)
		b, err := cl.Client(ctx, "b")
		w.must(err)
		w.a, w.b, w.clientA, w.clientB = a.Inodes(), b.Inodes(), a, b
		d, err := w.b.Make(ctx, nobody, dfs.RootInode, []byte("d"), client.NewNode{Mode: 0o040755})
		w.must(err)
		file, err := w.b.Make(ctx, nobody, d.Inode, []byte("f"), client.NewNode{Mode: 0o100644})
		w.must(err)
		w.dir, w.file = d.Inode, file.Inode
		w.warm()
		f(w)
		_ = a.Close() // may have been cut off
		w.must(b.Close())
	})
}

func (w *cached) must(err error) {
	w.t.Helper()
	if err != nil {
		w.t.Fatal(err)
	}
}

// warm makes client a answer from its cache.
func (w *cached) warm() {
	w.t.Helper()
	for range 100 {
		before := w.calls.Load()
		_, err := w.a.GetAttr(w.ctx, w.file)
		w.must(err)
		_, err = w.a.Lookup(w.ctx, nobody, w.dir, []byte("f"))
		w.must(err)
		if _, err := w.a.Lookup(w.ctx, nobody, w.dir, []byte("none")); !errors.Is(err, dfserr.ErrNotExist) {
			w.t.Fatal(err)
		}
		if w.calls.Load() == before {
			return
		}
		time.Sleep(10 * time.Millisecond)
	}
	w.t.Fatal("nothing is ever answered from the cache")
}

// chmod has client b change the file, and returns how long that took.
func (w *cached) chmod(mode uint32) time.Duration {
	w.t.Helper()
	begun := time.Now()
	_, err := w.b.SetAttr(w.ctx, nobody, w.file, client.AttrChange{Mode: &mode})
	w.must(err)
	return time.Since(begun)
}

func (w *cached) wantMode(mode uint32) {
	w.t.Helper()
	a, err := w.a.GetAttr(w.ctx, w.file)
	w.must(err)
	if got := client.StatMode(a.Mode) & 0o7777; got != mode {
		w.t.Fatalf("mode %o, want %o", got, mode)
	}
}

// Every kind of change is seen in the other client's cache the moment it has returned.
func TestCacheSeesChanges(t *testing.T) {
	withCaches(t, func(w *cached) {
		other := []byte("other")
		for name, change := range map[string]func() error{
			"chmod": func() error { w.chmod(0o600); return nil },
			"truncate": func() error {
				_, err := w.b.Truncate(w.ctx, nobody, w.file, 100, false)
				return err
			},
			"xattr": func() error { return w.b.SetXattr(w.ctx, nobody, w.file, "user.a", []byte("v"), client.XattrSet) },
			"link": func() error {
				_, err := w.b.Link(w.ctx, nobody, w.file, w.dir, other)
				return err
			},
			"write": func() error {
				f, _, err := w.b.OpenFile(w.ctx, nobody, w.file, true, true)
				if err != nil {
					return err
				}
				if _, err := f.WriteAt([]byte("x"), 200); err != nil {
					return err
				}
				return f.Close()
			},
			"write to chunks": func() error {
				f, _, err := w.b.OpenFile(w.ctx, nobody, w.file, true, true)
				if err != nil {
					return err
				}
				if _, err := f.WriteAt([]byte("x"), 3*dfs.MiB); err != nil {
					return err
				}
				return f.Close()
			},
		} {
			w.warm()
			before, err := w.a.GetAttr(w.ctx, w.file)
			w.must(err)
			w.must(change())
			after, err := w.a.GetAttr(w.ctx, w.file)
			w.must(err)
			truth, err := w.b.GetAttr(w.ctx, w.file)
			w.must(err)
			if after == before || after != truth {
				t.Errorf("%s: was %+v, is %+v, seen elsewhere as %+v", name, before, after, truth)
			}
		}
		lookup := func(name string) error {
			_, err := w.a.Lookup(w.ctx, nobody, w.dir, []byte(name))
			return err
		}
		w.warm()
		w.must(w.b.Rename(w.ctx, nobody, w.dir, []byte("f"), w.dir, []byte("none")))
		w.must(lookup("none"))
		if err := lookup("f"); !errors.Is(err, dfserr.ErrNotExist) {
			t.Errorf("the old name after a rename: %v", err)
		}
		w.must(w.b.Remove(w.ctx, nobody, w.dir, []byte("none"), false))
		if err := lookup("none"); !errors.Is(err, dfserr.ErrNotExist) {
			t.Errorf("a removed name: %v", err)
		}
	})
}

// Other clients learn of a close within half a second, even if the closing client has not used its
// cache.
func TestCacheAfterAClose(t *testing.T) {
	withCaches(t, func(w *cached) {
		c, err := w.cl.Client(w.ctx, "c")
		w.must(err)
		f := w.openIn(c.Inodes())
		w.must(f.Close())
		w.warm()
		w.must(c.Close())
	})
}

// TestAccessTimes records a read. The reader sees the new access time at once, and the master and
// the other client a second later. No lease is recalled. A time that is set afterwards is kept.
func TestAccessTimes(t *testing.T) {
	withCaches(t, func(w *cached) {
		time.Sleep(10 * time.Second) // of virtual time: nothing is accessed later than now
		before, err := w.a.GetAttr(w.ctx, w.file)
		w.must(err)
		lease, asked := w.a.Lease(w.file), w.calls.Load()
		at := before.Atime.Add(5 * time.Second)
		w.b.Accessed(w.file, at)
		if got := w.b.AccessedAt(w.file); !got.Equal(at) {
			t.Fatalf("the reader sees %v, want %v", got, at)
		}
		time.Sleep(1500 * time.Millisecond)
		a, err := w.a.GetAttr(w.ctx, w.file)
		w.must(err)
		if !a.Atime.Equal(at) || !a.Ctime.Equal(before.Ctime) || a.Version != before.Version {
			t.Fatalf("another client sees %+v, want only atime changed to %v from %+v", a, at, before)
		}
		if w.a.Lease(w.file) != lease || w.calls.Load() != asked {
			t.Fatalf("lease %d, %d calls; want %d, %d", w.a.Lease(w.file), w.calls.Load(), lease, asked)
		}
		if got := w.b.AccessedAt(w.file); !got.IsZero() {
			t.Fatalf("the master was not told of %v", got)
		}
		w.b.Accessed(w.file, at.Add(-time.Second)) // is late
		w.b.Accessed(w.dir, at)
		past := time.Unix(1000, 0)
		w.b.Accessed(w.file, at.Add(time.Second))
		_, err = w.b.SetAttr(w.ctx, nobody, w.file, client.AttrChange{Atime: &past})
		w.must(err)
		time.Sleep(1500 * time.Millisecond)
		for name, c := range map[string]client.Inodes{"a": w.a, "b": w.b} {
			f, err := c.GetAttr(w.ctx, w.file)
			w.must(err)
			d, err := c.GetAttr(w.ctx, w.dir)
			w.must(err)
			if !f.Atime.Equal(past) || !d.Atime.Equal(at) {
				t.Fatalf("client %s sees %v and %v, want %v and %v", name, f.Atime, d.Atime, past, at)
			}
		}
	})
}

// A client sees its own changes at once, and needs no call for what the change's reply contains.
func TestCacheOwnChanges(t *testing.T) {
	withCaches(t, func(w *cached) {
		d, err := w.a.Make(w.ctx, nobody, w.dir, []byte("sub"), client.NewNode{Mode: 0o040755})
		w.must(err)
		before, others := w.calls.Load(), int64(0)
		// same compares a's cached attributes with those that b gets from the master.
		same := func(inode dfs.InodeID) {
			t.Helper()
			got, err := w.a.GetAttr(w.ctx, inode)
			w.must(err)
			asked := w.calls.Load()
			want, err := w.b.GetAttr(w.ctx, inode)
			w.must(err)
			others += w.calls.Load() - asked
			if got != want {
				t.Fatalf("inode %d: %+v, want %+v", inode, got, want)
			}
		}
		names := []string{"x", "y", "z"}
		for _, name := range names {
			if _, err := w.a.Lookup(w.ctx, nobody, d.Inode, []byte(name)); !errors.Is(err, dfserr.ErrNotExist) {
				t.Fatalf("%s in a new directory: %v", name, err)
			}
			f, a, err := w.a.CreateFile(w.ctx, nobody, d.Inode, []byte(name), 0o644, true, false)
			w.must(err)
			w.must(f.Close())
			got, err := w.a.Lookup(w.ctx, nobody, d.Inode, []byte(name))
			w.must(err)
			if got != a {
				t.Fatalf("%s: %+v, made as %+v", name, got, a)
			}
			same(d.Inode)
			linked, err := w.a.Link(w.ctx, nobody, a.Inode, d.Inode, []byte(name+"3"))
			w.must(err)
			if got, err := w.a.Lookup(w.ctx, nobody, d.Inode, []byte(name+"3")); err != nil || got != linked || got.Nlink != 2 {
				t.Fatalf("%s3: %+v, %v; linked as %+v", name, got, err, linked)
			}
			w.must(w.a.Remove(w.ctx, nobody, d.Inode, []byte(name+"3"), false))
			w.must(w.a.Rename(w.ctx, nobody, d.Inode, []byte(name), d.Inode, []byte(name+"2")))
			same(d.Inode)
			if got, err := w.a.Lookup(w.ctx, nobody, d.Inode, []byte(name+"2")); err != nil || got.Inode != a.Inode {
				t.Fatalf("%s2: %+v, %v", name, got, err)
			}
			same(a.Inode)
			if _, err := w.a.Lookup(w.ctx, nobody, d.Inode, []byte(name)); !errors.Is(err, dfserr.ErrNotExist) {
				t.Fatalf("%s after its rename: %v", name, err)
			}
			w.must(w.a.Remove(w.ctx, nobody, d.Inode, []byte(name+"2"), false))
			if _, err := w.a.Lookup(w.ctx, nobody, d.Inode, []byte(name+"2")); !errors.Is(err, dfserr.ErrNotExist) {
				t.Fatalf("%s2 after its removal: %v", name, err)
			}
			same(d.Inode)
		}
		if n := w.calls.Load() - before - others; n != 0 {
			t.Errorf("%d calls for attributes", n)
		}
	})
}

// After a listing, a lookup of an absent name needs no call until a client creates that name.
func TestListingCachesAbsentNames(t *testing.T) {
	withCaches(t, func(w *cached) {
		page, err := w.a.ReadDir(w.ctx, nobody, w.dir, nil, 100)
		w.must(err)
		if !page.End || len(page.Entries) != 1 || page.Parent != dfs.RootInode {
			t.Fatalf("listed: %+v", page)
		}
		asked := w.calls.Load()
		if _, err := w.a.Lookup(w.ctx, nobody, w.dir, []byte("g")); !errors.Is(err, dfserr.ErrNotExist) || w.calls.Load() != asked {
			t.Fatalf("an absent name: %v after %d calls", err, w.calls.Load()-asked)
		}
		_, err = w.b.Make(w.ctx, nobody, w.dir, []byte("g"), client.NewNode{Mode: 0o100644})
		w.must(err)
		if _, err := w.a.Lookup(w.ctx, nobody, w.dir, []byte("g")); err != nil {
			t.Fatalf("made by another client: %v", err)
		}
	})
}

// A directory is listed from the cache until a client changes it.
func TestListingFromMemory(t *testing.T) {
	withCaches(t, func(w *cached) {
		list := func() (names string, calls int64) {
			before := w.all.Load()
			page, err := w.a.ReadDir(w.ctx, nobody, w.dir, nil, 100)
			w.must(err)
			for _, e := range page.Entries {
				names += fmt.Sprintf("%s:%v ", e.Name(), e.Mode())
			}
			if !page.End || page.Parent != dfs.RootInode {
				t.Errorf("listed: %+v", page)
			}
			return names, w.all.Load() - before
		}
		list()
		if names, calls := list(); names != "f:-rw-r--r-- " || calls != 0 {
			t.Errorf("%s after %d calls", names, calls)
		}
		for _, change := range []struct {
			by   func() error
			want string
		}{
			{func() error {
				_, err := w.b.Make(w.ctx, nobody, w.dir, []byte("g"), client.NewNode{Mode: 0o100600})
				return err
			}, "f:-rw-r--r-- g:-rw------- "},
			{func() error { w.chmod(0o640); return nil }, "f:-rw-r----- g:-rw------- "},
			{func() error { return w.a.Remove(w.ctx, nobody, w.dir, []byte("g"), false) }, "f:-rw-r----- "},
			{func() error { return w.b.Rename(w.ctx, nobody, w.dir, []byte("f"), w.dir, []byte("h")) }, "h:-rw-r----- "},
		} {
			w.must(change.by())
			if names, _ := list(); names != change.want {
				t.Errorf("%s, want %s", names, change.want)
			}
		}
		carol := client.Caller{UID: 1001, GID: 1001}
		mode := uint32(0o700)
		_, err := w.b.SetAttr(w.ctx, nobody, w.dir, client.AttrChange{Mode: &mode})
		w.must(err)
		list()
		if _, err := w.a.ReadDir(w.ctx, carol, w.dir, nil, 100); !errors.Is(err, dfserr.ErrPermission) {
			t.Errorf("somebody who may not list it: %v", err)
		}
	})
}

// A file with cached attributes is opened for reading and closed without a call, and only by users
// who may read it.
func TestOpenCalls(t *testing.T) {
	withCaches(t, func(w *cached) {
		w.chmod(0o640)
		w.warm()
		before := w.all.Load()
		for range 10 {
			f, a, err := w.a.OpenFile(w.ctx, nobody, w.file, true, false)
			w.must(err)
			if a.Inode != w.file {
				t.Fatalf("opened %+v", a)
			}
			w.must(f.Close())
		}
		if n := w.all.Load() - before; n != 0 {
			t.Errorf("%d calls", n)
		}
		stranger := client.Caller{UID: 5, GID: 5, Groups: []uint32{6}}
		if _, _, err := w.a.OpenFile(w.ctx, stranger, w.file, true, false); !errors.Is(err, dfserr.ErrPermission) {
			t.Errorf("opened by who may not read it: %v", err)
		}
	})
}

// An open file stays readable after its last name is removed, even if the open was not reported to
// the master. It is freed when it is closed.
func TestUnreportedOpens(t *testing.T) {
	suite.Long(t)
	name := []byte("f")
	for i, c := range []struct {
		name string
		lose func(w *cached)
	}{
		{"unlinked by another", func(w *cached) { w.must(w.b.Remove(w.ctx, nobody, w.dir, name, false)) }},
		{"unlinked by the same client", func(w *cached) { w.must(w.a.Remove(w.ctx, nobody, w.dir, name, false)) }},
		{"replaced by another", func(w *cached) { w.replace(w.b) }},
		{"replaced by the same client", func(w *cached) { w.replace(w.a) }},
		{"removed with its directory", func(w *cached) { w.must(w.clientB.RemoveAll(w.ctx, "/d")) }},
		{"after the stream broke", func(w *cached) {
			w.cl.Net.Cut(MasterHost, w.hostA)
			time.Sleep(time.Second)
			w.cl.Net.Heal(MasterHost, w.hostA)
			time.Sleep(20 * time.Second)
			w.must(w.b.Remove(w.ctx, nobody, w.dir, name, false))
		}},
		{"after an earlier handle was closed and the stream broke", func(w *cached) {
			f, _, err := w.a.OpenFile(w.ctx, nobody, w.file, true, false)
			w.must(err)
			w.must(f.Close())
			w.cl.Net.Cut(MasterHost, w.hostA)
			w.must(w.earlier.Close())
			time.Sleep(20 * time.Second)
			w.cl.Net.Heal(MasterHost, w.hostA)
			time.Sleep(20 * time.Second)
			w.must(w.b.Remove(w.ctx, nobody, w.dir, name, false))
		}},
		{"under a new master", func(w *cached) {
			w.must(w.cl.KillMaster(w.ctx))
			w.must(w.cl.StartMaster(w.ctx))
			w.must(w.b.Remove(w.ctx, nobody, w.dir, name, false))
		}},
	} {
		size := []int{100, 100_000}[i%2] // inline, and in a chunk
		t.Run(fmt.Sprintf("%s, %d bytes", c.name, size), func(t *testing.T) {
			withCaches(t, func(w *cached) {
				want := pattern(size, 7)
				g, _, err := w.b.OpenFile(w.ctx, nobody, w.file, true, true)
				w.must(err)
				_, err = g.WriteAt(want, 0)
				w.must(err)
				w.must(g.Close())
				time.Sleep(15 * time.Second) // of virtual time: a keep-alive message reports the close
				w.warm()
				w.earlier, _, err = w.a.OpenFile(w.ctx, nobody, w.file, true, false)
				w.must(err)
				time.Sleep(15 * time.Second)
				w.warm()
				before := w.all.Load()
				f, _, err := w.a.OpenFile(w.ctx, nobody, w.file, true, false)
				w.must(err)
				if n := w.all.Load() - before; n != 0 {
					t.Fatalf("the master was asked: %d calls", n)
				}
				c.lose(w)
				time.Sleep(15 * time.Second) // for the master to free orphans that are not open
				got := make([]byte, size+1)
				if n, err := f.ReadAt(got, 0); !errors.Is(err, io.EOF) || !bytes.Equal(got[:n], want) {
					t.Fatalf("read %d bytes, %v", n, err)
				}
				w.must(f.Close())
				_ = w.earlier.Close() // it may have been
				time.Sleep(15 * time.Second)
				if _, err := w.b.GetAttr(w.ctx, w.file); !errors.Is(err, dfserr.ErrStaleInode) {
					t.Errorf("the file is still there: %v", err)
				}
			})
		})
	}
}

// A client that has not used its cache for five minutes sends keep-alives only rarely, but trusts
// the cache a little longer. It reports opens in that time at once.
func TestUnreportedOpenAfterIdling(t *testing.T) {
	suite.Long(t)
	hits := 0
	for step := range 4 {
		rest := 5*time.Minute + time.Duration(step-1)*750*time.Millisecond
		withCaches(t, func(w *cached) {
			time.Sleep(rest)
			before := w.all.Load()
			f, _, err := w.a.OpenFile(w.ctx, nobody, w.file, true, false)
			w.must(err)
			if w.all.Load() == before {
				hits++
			}
			time.Sleep(5 * time.Second) // longer than the master waits for a silent client
			w.must(w.b.Remove(w.ctx, nobody, w.dir, []byte("f"), false))
			time.Sleep(15 * time.Second)
			if _, err := f.ReadAt(make([]byte, 1), 0); !errors.Is(err, io.EOF) {
				t.Errorf("opened after %v: the file is gone although it is open: %v", rest, err)
			}
			w.must(f.Close())
		})
	}
	if hits == 0 {
		t.Error("the file was never opened from the cache")
	}
}

// replace has a client give another file the name of the file.
func (w *cached) replace(by client.Inodes) {
	w.t.Helper()
	_, err := by.Make(w.ctx, nobody, w.dir, []byte("new"), client.NewNode{Mode: 0o100644})
	w.must(err)
	w.must(by.Rename(w.ctx, nobody, w.dir, []byte("new"), w.dir, []byte("f")))
}

// A small file that is opened and read costs one call, and shows what others write meanwhile
// through the same handle.
func TestSmallReadCalls(t *testing.T) {
	withCaches(t, func(w *cached) {
		write := func(text string) {
			t.Helper()
			f, _, err := w.b.OpenFile(w.ctx, nobody, w.file, true, true)
			w.must(err)
			_, err = f.WriteAt([]byte(text), 0)
			w.must(err)
			w.must(f.Close())
		}
		write("first")
		time.Sleep(15 * time.Second) // of virtual time: a keep-alive message reports the close
		w.warm()
		before := w.all.Load()
		f, _, err := w.a.OpenFile(w.ctx, nobody, w.file, true, false)
		w.must(err)
		read := func(want string) {
			t.Helper()
			buf := make([]byte, 100)
			if n, err := f.ReadAt(buf, 0); string(buf[:n]) != want || !errors.Is(err, io.EOF) {
				t.Fatalf("read %q, %v; want %q", buf[:n], err, want)
			}
		}
		read("first")
		read("first")
		if n := w.all.Load() - before; n != 1 {
			t.Errorf("%d calls", n)
		}
		write("again")
		read("again")
		write("a longer text")
		read("a longer text")
		w.must(f.Close())
	})
}

// Creating, writing and closing a small file costs two calls to the master, including all of the
// kernel's queries. The keep-alive stream reports the close.
func TestSmallFileCalls(t *testing.T) {
	withCaches(t, func(w *cached) {
		d, err := w.a.Make(w.ctx, nobody, w.dir, []byte("small"), client.NewNode{Mode: 0o040755})
		w.must(err)
		_, err = w.a.GetAttr(w.ctx, d.Inode)
		w.must(err)
		const files = 10
		var last dfs.InodeID
		before := w.all.Load()
		for i := range files {
			name := []byte{byte('a' + i)}
			if _, err := w.a.Lookup(w.ctx, nobody, d.Inode, name); !errors.Is(err, dfserr.ErrNotExist) {
				t.Fatal(err)
			}
			f, a, err := w.a.CreateFile(w.ctx, nobody, d.Inode, name, 0o644, false, false)
			w.must(err)
			if _, _, err := w.a.GetAttrShared(w.ctx, a.Inode); err != nil {
				t.Fatal(err)
			}
			if _, err := w.a.GetXattr(w.ctx, nobody, a.Inode, "security.capability"); !errors.Is(err, dfserr.ErrNoAttr) {
				t.Fatal(err)
			}
			_, err = f.WriteAt(make([]byte, 4096), 0)
			w.must(err)
			w.must(f.LowLevel().Record(w.ctx, time.Now))
			w.must(f.Close())
			after, err := w.a.GetAttr(w.ctx, a.Inode)
			w.must(err)
			if after.Size != 4096 {
				t.Fatalf("length %d", after.Size)
			}
			last = a.Inode
		}
		time.Sleep(10 * time.Second)
		if n := w.all.Load() - before; n > 2*files {
			t.Errorf("%d calls for %d files", n, files)
		}
		_, shared, err := w.b.GetAttrShared(w.ctx, last)
		w.must(err)
		if shared {
			t.Error("the file still counts as open")
		}
	})
}

// Closes that were sent on a stream that broke are resent, and count once.
func TestClosesAreResent(t *testing.T) {
	withCaches(t, func(w *cached) {
		open := func() *client.File {
			f, _, err := w.a.OpenFile(w.ctx, nobody, w.file, true, true)
			w.must(err)
			return f
		}
		shared := func() bool {
			_, shared, err := w.b.GetAttrShared(w.ctx, w.file)
			w.must(err)
			return shared
		}
		kept := open()
		for round := range 3 {
			f := open()
			w.cl.Net.CutOneWay(MasterHost, w.hostA) // the close arrives, its answer does not
			w.must(f.Close())
			time.Sleep(20 * time.Second)
			if round == 1 {
				w.must(w.cl.KillMaster(w.ctx))
				w.must(w.cl.StartMaster(w.ctx))
			}
			w.cl.Net.Heal(MasterHost, w.hostA)
			time.Sleep(10 * time.Second)
			if !shared() {
				t.Fatalf("round %d: the handle that is open does not count", round)
			}
		}
		w.must(kept.Close())
		time.Sleep(10 * time.Second)
		if shared() {
			t.Error("the file still counts as open")
		}
	})
}

// A client that cannot be reached delays a change until its cache has lapsed, by 3 s at most, and
// does not answer from it after that.
func TestCacheCutOff(t *testing.T) {
	for name, cut := range map[string]func(w *cached) (heal func()){
		"cut": func(w *cached) func() {
			w.cl.Net.Cut(MasterHost, w.hostA)
			return func() { w.cl.Net.Heal(MasterHost, w.hostA) }
		},
		"paused": func(w *cached) func() { w.cl.Net.Pause(w.hostA); return func() { w.cl.Net.Resume(w.hostA) } },
		"deaf": func(w *cached) func() {
			w.cl.Net.CutOneWay(MasterHost, w.hostA)
			return func() { w.cl.Net.Heal(MasterHost, w.hostA) }
		},
		"mute": func(w *cached) func() {
			w.cl.Net.CutOneWay(w.hostA, MasterHost)
			return func() { w.cl.Net.Heal(MasterHost, w.hostA) }
		},
	} {
		t.Run(name, func(t *testing.T) {
			withCaches(t, func(w *cached) {
				heal := cut(w)
				w.wantMode(0o644) // still trusted
				took := make(chan time.Duration, 1)
				go func() { took <- w.chmod(0o600) }()
				read := make(chan struct{})
				time.Sleep(dfs.CacheTrust)
				go func() { defer close(read); w.wantMode(0o600) }() // begins when the cache is no longer trusted
				if d := <-took; d < time.Second || d > 3*time.Second+100*time.Millisecond {
					t.Errorf("the change took %v", d)
				}
				if d := w.chmod(0o601); d > 100*time.Millisecond {
					t.Errorf("the next change took %v", d)
				}
				w.chmod(0o600)
				select {
				case <-read:
					t.Error("a client without a master has answered")
				default:
				}
				heal()
				<-read
				w.warm()
				if d := w.chmod(0o602); d > 100*time.Millisecond {
					t.Errorf("a change after the client was back took %v", d)
				}
				w.wantMode(0o602)
			})
		})
	}
}

// A restarted master does not know the cache leases. It answers nothing until they have expired,
// unless all their holders have reconnected.
func TestCacheMasterRestart(t *testing.T) {
	withCaches(t, func(w *cached) {
		w.must(w.cl.KillMaster(w.ctx))
		w.must(w.cl.StartMaster(w.ctx))
		if d := w.chmod(0o601); d > dfs.CacheWait {
			t.Errorf("with every client there the first change took %v", d)
		}
		w.wantMode(0o601)
		w.warm()
		w.cl.Net.Cut(MasterHost, w.hostA)
		w.must(w.cl.KillMaster(w.ctx))
		w.must(w.cl.StartMaster(w.ctx))
		begun := time.Now()
		w.wantMode(0o601)
		w.chmod(0o602)
		if d := time.Since(begun); d < 2*time.Second || d > dfs.CacheWait+time.Second {
			t.Errorf("with a client away the first change took %v", d)
		}
		w.cl.Net.Heal(MasterHost, w.hostA)
		w.wantMode(0o602)
	})
}

// If the outcome of a client's own change is unknown, it drops its cache, because the change may be
// applied at any time.
func TestCacheOwnChangeInDoubt(t *testing.T) {
	withCaches(t, func(w *cached) {
		w.cl.Net.CutOneWay(MasterHost, w.hostA) // the request arrives, its answer does not
		ctx, cancel := context.WithTimeout(w.ctx, time.Second)
		defer cancel()
		mode := uint32(0o611)
		if _, err := w.a.SetAttr(ctx, nobody, w.file, client.AttrChange{Mode: &mode}); err == nil {
			t.Fatal("the change has succeeded without an answer")
		}
		w.cl.Net.Heal(MasterHost, w.hostA)
		w.wantMode(0o611)
		w.warm()
		w.wantMode(0o611)
	})
}

// copies is a slow client.Holder that counts invalidations.
type copies struct {
	takes time.Duration

	mu  sync.Mutex
	one map[dfs.InodeID]int // guarded by mu: how often an inode was forgotten
	all int                 // guarded by mu: how often all were
}

func (c *copies) Forget(inodes ...dfs.InodeID) {
	time.Sleep(c.takes)
	c.mu.Lock()
	defer c.mu.Unlock()
	for _, inode := range inodes {
		c.one[inode]++
	}
}

func (c *copies) ForgetAll() {
	time.Sleep(c.takes)
	c.mu.Lock()
	defer c.mu.Unlock()
	c.all++
}

// forgotten returns how often an inode was forgotten; of inode 0, how often all were.
func (c *copies) forgotten(inode dfs.InodeID) int {
	c.mu.Lock()
	defer c.mu.Unlock()
	if inode == 0 {
		return c.all
	}
	return c.one[inode]
}

// A Holder has dropped its copies before any client can observe that they are stale.
func TestCacheHeldByAnother(t *testing.T) {
	withCaches(t, func(w *cached) {
		const takes = 150 * time.Millisecond // less than what makes the master stop trusting the client
		held := &copies{takes: takes, one: map[dfs.InodeID]int{}}
		w.a.HeldBy(held)
		took := make(chan time.Duration, 1)
		go func() { took <- w.chmod(0o600) }()
		time.Sleep(takes / 2)
		if held.forgotten(w.file) != 0 || len(took) != 0 {
			t.Error("the other's change did not wait")
		}
		if d := <-took; d < takes || held.forgotten(w.file) != 1 {
			t.Errorf("the other's change took %v, and the copies were forgotten %d times", d, held.forgotten(w.file))
		}
		w.wantMode(0o600)
		w.warm()

		mode := uint32(0o601)
		if _, err := w.a.SetAttr(w.ctx, nobody, w.file, client.AttrChange{Mode: &mode}); err != nil || held.forgotten(w.file) != 2 {
			t.Errorf("after an own change (%v) the copies have been forgotten %d times, want 2", err, held.forgotten(w.file))
		}
		before := held.forgotten(w.dir)
		if _, err := w.a.Make(w.ctx, nobody, w.dir, []byte("made"), client.NewNode{Mode: 0o100644}); err != nil || held.forgotten(w.dir) != before+1 {
			t.Errorf("after making a name (%v) the copies of the directory have been forgotten %d times, want %d", err, held.forgotten(w.dir), before+1)
		}
		if _, err := w.a.Make(w.ctx, nobody, w.dir, []byte("made"), client.NewNode{Mode: 0o100644}); !errors.Is(err, dfserr.ErrExist) || held.forgotten(w.dir) != before+1 {
			t.Errorf("after a refused change (%v) the copies of the directory have been forgotten %d times", err, held.forgotten(w.dir))
		}
		if held.forgotten(0) != 0 {
			t.Errorf("everything was forgotten %d times", held.forgotten(0))
		}
		w.must(w.cl.KillMaster(w.ctx))
		w.must(w.cl.StartMaster(w.ctx))
		w.wantMode(0o601)
		w.chmod(0o602)
		w.wantMode(0o602)
		if held.forgotten(0) == 0 {
			t.Error("a new stream began before everything was forgotten")
		}
	})
}

// A holder of copies that takes too long delays a change no longer than a client that is cut off.
func TestCacheHeldTooLong(t *testing.T) {
	withCaches(t, func(w *cached) {
		held := &copies{takes: time.Minute, one: map[dfs.InodeID]int{}}
		w.a.HeldBy(held)
		if d := w.chmod(0o600); d < time.Second || d > 3*time.Second+100*time.Millisecond {
			t.Errorf("the change took %v", d)
		}
		w.wantMode(0o600)
	})
}
