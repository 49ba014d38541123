package testcluster

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"sync/atomic"
	"testing"
	"time"

	"dfs/client"
	"dfs/fusefs"
	"dfs/internal/dfs"
	"dfs/internal/dfserr"
	"dfs/internal/rpc"
	"dfs/internal/suite"
	"dfs/internal/vfs/vfstest"
)

// wantFile checks what another client finds in a file that client a has made in its home.
func (w *homeCluster) wantFile(name string, want []byte) {
	w.t.Helper()
	a, err := w.b.Lookup(w.ctx, nobody, w.home, []byte(name))
	w.must(err)
	f, _, err := w.b.OpenFile(w.ctx, nobody, a.Inode, true, false)
	w.must(err)
	got := make([]byte, len(want))
	if n, err := f.ReadAt(got, 0); err != nil && err != io.EOF || !bytes.Equal(got, want) {
		w.t.Errorf("another reads %d bytes, %v: %s", n, err, difference(got, want))
	}
	w.must(f.Close())
}

// Only the client has the first bytes of a new file when their write returns. They must survive any
// outcome of the next write, which needs a chunk.
func TestFirstBytesOutliveTheNextWrite(t *testing.T) {
	first, second := pattern(dfs.InlineMax, 1), pattern(dfs.InlineMax, 2)
	write := func(w *homeCluster, within time.Duration) *client.File {
		f := w.file(w.home, "x")
		_, err := f.LowLevel().WriteBackAt(first, 0)
		w.must(err)
		ctx, cancel := context.WithTimeout(w.ctx, within)
		defer cancel()
		if _, err := f.WithContext(ctx).LowLevel().WriteBackAt(second, dfs.InlineMax); err == nil {
			w.t.Error("the second write has succeeded")
		}
		return f
	}
	for name, fails := range map[string]func(w *homeCluster) *client.File{
		"interrupted": func(w *homeCluster) *client.File {
			w.fault.Store(&fault{"ChangeNames", rpc.Fault{Delay: time.Second}})
			return write(w, 100*time.Millisecond)
		},
		"nowhere to go": func(w *homeCluster) *client.File {
			for i := range w.cl.Chunkservers() {
				w.cl.kills(w.ctx, w.t, i)
			}
			time.Sleep(10 * time.Second) // the master notices
			w.home = w.mkdir(w.a, dfs.RootInode, "another")
			time.Sleep(time.Second)
			f := write(w, time.Minute)
			for i := range w.cl.Chunkservers() {
				w.cl.starts(w.ctx, w.t, i)
			}
			return f
		},
	} {
		t.Run(name, func(t *testing.T) {
			withHome(t, 10*time.Second, func(w *homeCluster) {
				f := fails(w)
				w.wantFile("x", first)
				_ = f.Close()
				w.wantFile("x", first)
			})
		})
	}
}

// fsync through a read-only descriptor makes another client's writes durable, and so does the next
// fsync through any other descriptor.
func TestSyncThroughAReader(t *testing.T) {
	for name, sync := range map[string]func(ctx context.Context, reader, writer fusefs.File) error{
		"reader": func(ctx context.Context, reader, _ fusefs.File) error { return reader.Sync(ctx) },
		"writer after reader": func(ctx context.Context, reader, writer fusefs.File) error {
			return errors.Join(reader.Sync(ctx), writer.Sync(ctx))
		},
	} {
		t.Run(name, func(t *testing.T) {
			cfg, fail := powered()
			cfg.Client = func(c *client.Config) { c.CacheNames = true }
			inMemory(t, cfg, func(ctx context.Context, t *testing.T, cl *Cluster) {
				a, b := two(ctx, t, cl)
				defer a.Close()
				defer b.Close()
				want := pattern(4*dfs.MinChunkSize, 1)
				check(t, chunked(ctx, t, a, "/f", want).Close())
				time.Sleep(3 * time.Second) // b is given a lease
				info, err := b.Stat(ctx, "/f")
				check(t, err)
				mount := fusefs.SDK(b)
				var files [2]fusefs.File
				for i := range files {
					files[i], _, err = mount.Open(ctx, client.Caller{}, info.Attr.Inode, true, i == 1, false)
					check(t, err)
					_, _, err = mount.GetAttrShared(ctx, info.Attr.Inode)
					check(t, err)
				}
				check(t, sync(ctx, files[0], files[1]))
				fail(ctx, t, cl)
				got, err := b.ReadFile(ctx, "/f")
				check(t, err)
				if !bytes.Equal(got, want) {
					t.Errorf("after the power failure: %s", difference(got, want))
				}
				for _, f := range files {
					check(t, f.Close(ctx))
				}
			})
		})
	}
}

// Unsynced writes of a closed descriptor are made durable by a sync through another one, whether
// that was open all along or is opened later.
func TestSyncAfterAClose(t *testing.T) {
	suite.Long(t)
	for _, c := range []struct {
		name           string
		before, writes bool
	}{{"open before, for writing", true, true}, {"open before, for reading", true, false}, {"opened later, for writing", false, true}, {"opened later, for reading", false, false}} {
		t.Run(c.name, func(t *testing.T) {
			cfg, fail := powered()
			cfg.Client = func(c *client.Config) { c.CacheNames = true }
			inMemory(t, cfg, func(ctx context.Context, t *testing.T, cl *Cluster) {
				a, b := two(ctx, t, cl)
				defer a.Close()
				defer b.Close()
				mount, who := fusefs.SDK(a), client.Caller{}
				time.Sleep(time.Second) // its cache is trusted by then
				f, attr, err := mount.Create(ctx, who, dfs.RootInode, []byte("f"), client.NewNode{Mode: 0o644}, true, false)
				check(t, err)
				open := func() fusefs.File {
					f, _, err := mount.Open(ctx, who, attr.Inode, true, c.writes, false)
					check(t, err)
					return f
				}
				var other fusefs.File
				if c.before {
					other = open()
					check(t, other.Sync(ctx)) // no other client has written so far
				}
				want := pattern(200_000, 1)
				for off := 0; off < len(want); off += 50_000 {
					check(t, f.WriteAt(ctx, want[off:off+50_000], int64(off), true))
				}
				check(t, f.Flush(ctx))
				check(t, f.Close(ctx))
				if !c.before {
					other = open()
				}
				check(t, other.Sync(ctx))
				fail(ctx, t, cl)
				got, err := b.ReadFile(ctx, "/f")
				check(t, err)
				if !bytes.Equal(got, want) {
					t.Errorf("after the power failure: %s", difference(got, want))
				}
				check(t, other.Close(ctx))
			})
		})
	}
}

// A file that was created under a delegation, and has been open ever since, is synced without
// asking the master about other writers.
func TestSyncOfANewFile(t *testing.T) {
	for _, reopened := range []bool{false, true} {
		t.Run(fmt.Sprintf("opened again %v", reopened), func(t *testing.T) {
			asked := atomic.Int64{}
			cfg, fail := powered()
			cfg.Client = func(c *client.Config) { c.CacheNames = true }
			cfg.Faults = func(_ context.Context, _, method string) rpc.Fault {
				if method == "/dfs.v1.Master/GetChunks" {
					asked.Add(1)
				}
				return rpc.Fault{}
			}
			inMemory(t, cfg, func(ctx context.Context, t *testing.T, cl *Cluster) {
				a, b := two(ctx, t, cl)
				defer a.Close()
				defer b.Close()
				time.Sleep(time.Second) // its cache is trusted by then
				home, err := a.Inodes().Make(ctx, nobody, dfs.RootInode, []byte("home"), client.NewNode{Mode: 0o040755})
				check(t, err)
				time.Sleep(time.Second) // the client has reserved inode numbers by then
				f, attr, err := a.Inodes().CreateFile(ctx, nobody, home.Inode, []byte("f"), 0o644, true, false)
				check(t, err)
				want := pattern(100_000, 1)
				_, err = f.LowLevel().WriteBackAt(want, 0)
				check(t, err)
				if reopened {
					check(t, f.Close())
					f, _, err = a.Inodes().OpenFile(ctx, nobody, attr.Inode, true, false)
					check(t, err)
				}
				asked.Store(0)
				check(t, f.Sync(ctx))
				if n := asked.Load(); (n > 0) != reopened {
					t.Errorf("the master was asked %d times", n)
				}
				fail(ctx, t, cl)
				got, err := b.ReadFile(ctx, "/home/f")
				check(t, err)
				if !bytes.Equal(got, want) {
					t.Errorf("after the power failure: %s", difference(got, want))
				}
				check(t, f.Close())
			})
		})
	}
}

// A failed write-back is reported through every descriptor of the client. By then the client sees
// no more of the write than other clients do.
func TestFailedWriteBackIsNotSeen(t *testing.T) {
	withHome(t, 10*time.Second, func(w *homeCluster) {
		f := w.file(w.home, "x")
		reader, _, err := w.a.OpenFile(w.ctx, nobody, f.Inode(), true, false)
		w.must(err)
		want := pattern(50_000, 1)
		_, err = f.LowLevel().WriteBackAt(want, 0)
		w.must(err)
		w.must(f.LowLevel().Flush(w.ctx))
		lease := w.a.Lease(f.Inode())
		for i := range w.cl.Chunkservers() {
			w.cl.Disk(i).(*vfstest.Mem).SetCapacity(1)
		}
		n := 0
		for err = nil; err == nil && n < 100; n++ {
			_, err = f.LowLevel().WriteBackAt(pattern(20_000, 2), int64(len(want)))
			time.Sleep(time.Second)
		}
		if !errors.Is(err, dfserr.ErrNoSpace) || n < 2 {
			t.Fatalf("write %d: %v", n, err)
		}
		for range 2 {
			if err := reader.Sync(w.ctx); !errors.Is(err, dfserr.ErrNoSpace) {
				t.Errorf("sync of a descriptor for reading: %v", err)
			}
		}
		if now := w.a.Lease(f.Inode()); lease == 0 || now == lease {
			t.Errorf("the lease is %d as before: the kernel would keep its pages", now)
		}
		p := make([]byte, 100_000)
		k, err := reader.ReadAt(p, 0)
		if err != io.EOF || !bytes.Equal(p[:k], want) {
			t.Errorf("read %d bytes, %v: %s", k, err, difference(p[:k], want))
		}
		w.wantFile("x", want)
		if err := reader.Close(); !errors.Is(err, dfserr.ErrNoSpace) {
			t.Errorf("close of a descriptor for reading: %v", err)
		}
		_ = f.Close()
	})
}
