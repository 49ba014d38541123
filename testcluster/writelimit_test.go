package testcluster

import (
	"context"
	"errors"
	"fmt"
	"os"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"dfs/client"
	"dfs/internal/auth"
	"dfs/internal/dfs"
	"dfs/internal/rpc"
	"dfs/internal/suite"
)

// writeStep is by how much an open file with one replica may exceed a quota.
const writeStep = 2 * dfs.MiB

// oneReplica keeps the tests cheap, and makes a file's space equal to its length.
var oneReplica = client.CreateOptions{Replication: 1}

// writerKinds are the ways to write p at the end of a file, which is at off.
var writerKinds = map[string]func(ctx context.Context, f *client.File, p []byte, off int64) error{
	"WriteAt": func(_ context.Context, f *client.File, p []byte, off int64) error { return second(f.WriteAt(p, off)) },
	"write-back": func(ctx context.Context, f *client.File, p []byte, off int64) error {
		switch taken, outcome := f.LowLevel().TryWriteBackAt(p, off); {
		case !taken:
			return second(f.LowLevel().WriteBackAt(p, off))
		case outcome != nil:
			return outcome(ctx)
		}
		return nil
	},
	"Append": func(ctx context.Context, f *client.File, p []byte, _ int64) error { return second(f.Append(ctx, p)) },
	"ReadFrom": func(_ context.Context, f *client.File, p []byte, _ int64) error {
		return second(f.ReadFrom(strings.NewReader(string(p))))
	},
}

// Each open file could exceed a quota by a whole chunk. No acknowledged byte may be lost instead.
func TestWritersStopAtAQuota(t *testing.T) {
	suite.Long(t)
	for kind, write := range writerKinds {
		t.Run(kind, func(t *testing.T) {
			withCaches(t, func(w *cached) {
				const limit, piece = 7 * dfs.MiB, 300_000
				data := pattern(3*limit, 5)
				for _, writers := range []int{1, 3} {
					dir := fmt.Sprint("/q", writers)
					w.must(w.clientB.Mkdir(w.ctx, dir, 0o777))
					setQuota(w.ctx, t, w.clientB, dir, client.NoLimit, limit)
					files, acked := make([]*client.File, writers), make([]int64, writers)
					var wg sync.WaitGroup
					for i := range files {
						f, err := w.clientA.CreateFile(w.ctx, fmt.Sprint(dir, "/", i), os.O_WRONLY, 0o644, oneReplica)
						w.must(err)
						files[i] = f
						wg.Go(func() {
							var err error
							for err == nil && acked[i] < 2*limit {
								if err = write(w.ctx, f, data[acked[i]:][:piece], acked[i]); err == nil {
									acked[i] += piece
								}
							}
							if !errors.Is(err, client.ErrSpaceQuota) {
								t.Errorf("after %d bytes: %v", acked[i], err)
							}
						})
					}
					wg.Wait()
					for i, f := range files {
						_ = f.Close() // it repeats the error
						got, err := w.clientB.ReadFile(w.ctx, fmt.Sprint(dir, "/", i))
						if err != nil || int64(len(got)) < acked[i] || string(got) != string(data[:len(got)]) {
							t.Errorf("%d bytes were acknowledged, and the file has %d or other ones: %v", acked[i], len(got), err)
						}
					}
					excess := sumsOf(w.ctx, t, w.clientB, dir).Space - limit
					t.Logf("%d writers exceed the quota by %d bytes", writers, excess)
					if excess <= -piece || excess > int64(writers-1)*writeStep {
						t.Errorf("%d writers exceed the quota by %d bytes", writers, excess)
					}
				}
			})
		})
	}
}

// A directory over its limit refused overwrites and hole punching, and a refused write spoiled the
// handle.
func TestOverwritesOverAQuota(t *testing.T) {
	inMemory(t, Config{}, func(ctx context.Context, t *testing.T, cl *Cluster) {
		c, data := cl.dial(ctx, t), pattern(100_000, 1)
		mustWriteFile(ctx, t, c, "/f", data)
		setQuota(ctx, t, c, "/", client.NoLimit, 1)
		open := func() *client.File {
			time.Sleep(10 * time.Second) // until the leader has closed the tail
			f, err := c.OpenFile(ctx, "/f", os.O_WRONLY, 0)
			check(t, err)
			return f
		}
		f := open()
		check(t, errors.Join(f.Zero(ctx, 10, 10), f.Close()))
		clear(data[10:20])

		f = open()
		wantErr(t, "a write across the end", second(f.WriteAt([]byte("ab"), 99_999)), client.ErrSpaceQuota)
		wantErr(t, "an append", second(f.Append(ctx, []byte("a"))), client.ErrSpaceQuota)
		check(t, second(f.WriteAt([]byte("ab"), 49_998)))
		copy(data[49_998:], "ab")
		check(t, errors.Join(f.Truncate(ctx, 50_000), f.Sync(ctx)))
		wantErr(t, "a write into what was truncated", second(f.WriteAt([]byte("a"), 50_000)), client.ErrSpaceQuota)
		wantErr(t, "Close", f.Close(), client.ErrSpaceQuota)
		wantContent(ctx, t, c, "/f", data[:50_000])
	})
}

// The holes of several open files must not each take the same free space.
func TestSparseWritersShareAQuota(t *testing.T) {
	inMemory(t, Config{}, func(ctx context.Context, t *testing.T, cl *Cluster) {
		c := cl.dial(ctx, t)
		setQuota(ctx, t, c, "/", client.NoLimit, 50*dfs.MiB)
		for i, want := range []error{nil, client.ErrSpaceQuota} {
			f, err := c.CreateFile(ctx, fmt.Sprint("/", i), os.O_WRONLY, 0o644, oneReplica)
			check(t, err)
			defer f.Close()
			if _, err := f.WriteAt([]byte("a"), 30*dfs.MiB); !errors.Is(err, want) {
				t.Errorf("file %d: got %v, want %v", i, err, want)
			}
		}
		if s := sumsOf(ctx, t, c, "/"); s.Length != 30*dfs.MiB+1 {
			t.Errorf("the files have %d bytes", s.Length)
		}
	})
}

// A writer makes no further calls while much is free, and learns when that has changed.
func TestWriterFarFromAQuota(t *testing.T) {
	var calls atomic.Int64
	count := func(_ context.Context, _, method string) rpc.Fault {
		if strings.HasPrefix(method, "/dfs.v1.Master/") && !strings.HasSuffix(method, "/KeepAlive") {
			calls.Add(1)
		}
		return rpc.Fault{}
	}
	inMemory(t, Config{Faults: count}, func(ctx context.Context, t *testing.T, cl *Cluster) {
		const size, limit = 3 * writeStep, 1<<30 + 4*writeStep
		c := cl.dial(ctx, t)
		check(t, errors.Join(c.Mkdir(ctx, "/free", 0o777), c.Mkdir(ctx, "/q", 0o777)))
		setQuota(ctx, t, c, "/q", client.NoLimit, limit)
		write := func(path string) (*client.File, int64) {
			before := calls.Load()
			f, err := c.CreateFile(ctx, path, os.O_WRONLY, 0o644, oneReplica)
			check(t, err)
			check(t, second(f.Write(make([]byte, size))))
			return f, calls.Load() - before
		}
		free, want := write("/free/f")
		defer free.Close()
		f, got := write("/q/f")
		defer f.Close()
		t.Logf("%d calls below a quota, and %d without one", got, want)
		if got > want {
			t.Errorf("%d calls below a quota, and %d without one", got, want)
		}

		other, err := c.CreateFile(ctx, "/q/other", os.O_WRONLY, 0o644, oneReplica)
		check(t, err)
		check(t, errors.Join(other.Truncate(ctx, limit-size), other.Close()))
		time.Sleep(time.Minute) // for a keep-alive message
		wantErr(t, "a write into the full directory", second(f.Write([]byte("a"))), client.ErrSpaceQuota)
	})
}

// Files that were opened while much was free could each fill their chunk.
func TestOpenFilesShareAQuota(t *testing.T) {
	withCaches(t, func(w *cached) {
		const limit, files, end = 1200 * dfs.MiB, 30, 60 * dfs.MiB
		w.must(w.clientB.Mkdir(w.ctx, "/q", 0o777))
		setQuota(w.ctx, t, w.clientB, "/q", client.NoLimit, limit)
		var all []*client.File
		for i := range files {
			f, err := w.clientA.CreateFile(w.ctx, fmt.Sprint("/q/", i), os.O_WRONLY, 0o644,
				client.CreateOptions{Replication: 1, ChunkSize: dfs.DefaultChunkSize})
			w.must(err)
			w.must(second(f.Write(make([]byte, 10_000))))
			all = append(all, f)
		}
		accepted := 0
		for _, f := range all {
			if _, err := f.WriteAt([]byte("a"), end); err == nil {
				accepted++
			} else if !errors.Is(err, client.ErrSpaceQuota) {
				t.Error(err)
			}
		}
		for _, f := range all {
			_ = f.Close() // it repeats the error
		}
		if used := sumsOf(w.ctx, t, w.clientB, "/q").Space; used > limit+files*writeStep || accepted < limit/end-1 {
			t.Errorf("%d files have grown, and use %d of %d MiB", accepted, used/dfs.MiB, limit/dfs.MiB)
		}
	})
}

// Each open file without a name could take all the free space.
func TestUnlinkedFilesShareAQuota(t *testing.T) {
	inMemory(t, Config{}, func(ctx context.Context, t *testing.T, cl *Cluster) {
		c := cl.dial(ctx, t)
		setQuota(ctx, t, c, "/", client.NoLimit, 50*dfs.MiB)
		for _, want := range []error{nil, client.ErrSpaceQuota} {
			f, err := c.CreateFile(ctx, "/f", os.O_WRONLY, 0o644, oneReplica)
			check(t, errors.Join(err, c.Remove(ctx, "/f")))
			defer f.Close()
			wantErr(t, "a write", second(f.WriteAt([]byte("a"), 40*dfs.MiB)), want)
		}
	})
}

// A moved tree brought the files that were charged to a hard link elsewhere without a check.
func TestLinkedTreeMovesIntoAQuota(t *testing.T) {
	inMemory(t, Config{}, func(ctx context.Context, t *testing.T, cl *Cluster) {
		c := cl.dial(ctx, t)
		check(t, errors.Join(c.Mkdir(ctx, "/q", 0o777), c.MkdirAll(ctx, "/d/sub", 0o777)))
		mustWriteFile(ctx, t, c, "/f", make([]byte, 1000))
		check(t, errors.Join(c.Link(ctx, "/f", "/d/sub/a"), c.Link(ctx, "/f", "/d/sub/b")))
		setQuota(ctx, t, c, "/q", client.NoLimit, 2999)
		wantErr(t, "a tree that does not fit", c.Rename(ctx, "/d", "/q/d"), client.ErrSpaceQuota)
		setQuota(ctx, t, c, "/q", client.NoLimit, 3000)
		check(t, c.Rename(ctx, "/d", "/q/d"))
	})
}

// A rename between delegated directories was not checked at all, and others saw only the recorded
// part of an open file.
func TestMovesIntoAQuota(t *testing.T) {
	withCaches(t, func(w *cached) {
		mkdir := func(parent dfs.InodeID, name string) dfs.InodeID {
			d, err := w.a.Make(w.ctx, nobody, parent, []byte(name), client.NewNode{Mode: 0o040755})
			w.must(err)
			return d.Inode
		}
		out, q := w.own(), mkdir(dfs.RootInode, "q")
		setQuota(w.ctx, t, w.clientB, "/q", client.NoLimit, 600*dfs.MiB)
		in := mkdir(q, "in")
		_, err := w.a.Truncate(w.ctx, nobody, w.makeFile(out, "huge", 0), 10<<30, false)
		w.must(err)
		w.makeFile(out, "small", 10)
		move := func(name string) error { return w.a.Rename(w.ctx, nobody, out, []byte(name), in, []byte(name)) }
		wantErr(t, "a huge file", move("huge"), client.ErrSpaceQuota)
		w.must(errors.Join(move("small"), w.a.SyncDir(w.ctx, out), w.a.SyncDir(w.ctx, in)))
		w.must(second(w.clientB.Stat(w.ctx, "/own/huge")))
		wantContent(w.ctx, t, w.clientB, "/q/in/small", pattern(10, 3))

		setQuota(w.ctx, t, w.clientB, "/q", client.NoLimit, 100_000)
		for name, enter := range map[string]func(dir string) error{
			"file": func(dir string) error { return w.clientB.Rename(w.ctx, dir+"/f", "/q/file") },
			"tree": func(dir string) error { return w.clientB.Rename(w.ctx, dir, "/q/tree") },
			"link": func(dir string) error { return w.clientB.Link(w.ctx, dir+"/f", "/q/link") },
		} {
			w.must(w.clientA.Mkdir(w.ctx, "/"+name, 0o777))
			f, err := w.clientA.CreateFile(w.ctx, "/"+name+"/f", os.O_WRONLY, 0o644, client.CreateOptions{})
			w.must(err)
			w.must(second(f.LowLevel().WriteBackAt(pattern(50_000, 1), 0)))
			wantErr(t, "an open "+name, enter("/"+name), client.ErrSpaceQuota)
			w.must(f.Close())
		}
		w.must(w.cl.runningMaster(0).CheckSums())
	})
}

// An owner could keep any amount of data below a quota, in snapshots.
func TestSnapshotsOfAnOwnerOverAQuota(t *testing.T) {
	withDirD(t, Config{Chunkservers: 3, Certificates: true}, func(ctx context.Context, t *testing.T, cl *Cluster, owner *client.Client) {
		admin := cl.dialAs(ctx, t, auth.Admin, "boss", auth.Users{}, client.Caller{})
		check(t, admin.Admin().AllowSnapshots(ctx, "/d", true))
		setQuota(ctx, t, admin, "/d", client.NoLimit, 100_000)
		for _, name := range []string{"first", "second"} {
			mustWriteFile(ctx, t, owner, "/d/big", pattern(30_000, 1))
			check(t, second(owner.CreateSnapshot(ctx, "/d", name)))
			check(t, owner.Remove(ctx, "/d/big"))
			time.Sleep(time.Minute) // until the leader has freed the file
		}
		wantErr(t, "a third snapshot", second(owner.CreateSnapshot(ctx, "/d", "third")), client.ErrSpaceQuota)
		check(t, second(admin.CreateSnapshot(ctx, "/d", "administrator's")))
		check(t, owner.DeleteSnapshot(ctx, "/d", "first"))
		check(t, second(owner.CreateSnapshot(ctx, "/d", "third")))
	})
}
