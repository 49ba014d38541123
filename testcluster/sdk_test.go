package testcluster

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"iter"
	"math/rand/v2"
	"os"
	"strings"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"dfs/client"
	"dfs/internal/dfs"
	"dfs/internal/namespace"
	"dfs/internal/rpc"
	"dfs/internal/suite"
)

func TestAs(t *testing.T) {
	inMemory(t, Config{}, func(ctx context.Context, t *testing.T, cl *Cluster) {
		c := cl.dial(ctx, t)
		defer c.Close()
		check(t, errors.Join(c.Mkdir(ctx, "/roots", 0o700), c.WriteFile(ctx, "/roots/f", nil, 0o666), c.Chmod(ctx, "/", 0o777)))
		ann := c.As(client.Caller{UID: 7, GID: 8})
		second := func(_ any, err error) error { return err }
		for i, err := range []error{
			second(ann.Stat(ctx, "/roots/f")), second(ann.Peek(ctx, "/roots/f", false)), second(ann.Open(ctx, "/roots/f")), second(ann.ReadFile(ctx, "/roots/f")),
			second(ann.ReadDir(ctx, "/roots")), second(ann.Checksum(ctx, "/roots/f")), second(ann.Listxattr(ctx, "/roots/f")), second(ann.Admin().Chunks(ctx, "/roots/f")),
			second(ann.CreateUnnamedFile(ctx, "/roots", 0o600, client.CreateOptions{})), ann.Truncate(ctx, "/roots/f", 1), ann.Mkdir(ctx, "/roots/d", 0), ann.Remove(ctx, "/roots/f"),
			ann.RemoveAll(ctx, "/roots"), ann.Rename(ctx, "/roots/f", "/g"), commit(ctx, ann, func(b *client.Batch) { b.If(client.Absent("/roots/f")) }),
		} {
			wantErr(t, fmt.Sprint("call ", i), err, client.ErrPermission)
		}
		for _, size := range []int{10, 10_000} { // the handles keep acting as that user: a write clears setuid
			check(t, errors.Join(c.WriteFile(ctx, "/program", nil, 0o777), c.Chmod(ctx, "/program", fs.ModeSetuid|0o777)))
			f, err := ann.OpenFile(ctx, "/program", os.O_WRONLY, 0)
			check(t, err)
			check(t, errors.Join(second(f.Write(make([]byte, size))), f.Close()))
			if info, err := c.Stat(ctx, "/program"); err != nil || info.Mode() != 0o777 {
				t.Errorf("after %d bytes: %v, %v", size, info, err)
			}
		}
		check(t, ann.PutFile(ctx, "/hers", bytes.NewReader(report(5000)), 0o600))
		if info, err := c.Stat(ctx, "/hers"); err != nil || info.Attr.UID != 7 || info.Attr.GID != 8 {
			t.Error(info, err)
		}
	})
}

func TestChecksum(t *testing.T) {
	inMemory(t, Config{}, func(ctx context.Context, t *testing.T, cl *Cluster) {
		c := cl.dial(ctx, t)
		defer c.Close()
		rng := rand.New(rand.NewPCG(1, 2))
		for _, scale := range []int{2000, 200_000, 3 * dfs.MiB} {
			f, err := c.CreateFile(ctx, "/f", os.O_RDWR|os.O_TRUNC, 0o644, client.CreateOptions{ChunkSize: dfs.MinChunkSize})
			check(t, err)
			for step := range 25 {
				off, n := rng.IntN(scale), 1+rng.IntN(min(scale, 300_000))
				switch rng.IntN(6) {
				case 0:
					err = f.Truncate(ctx, int64(off+n))
				case 1:
					err = f.Zero(ctx, int64(off), int64(n))
				default:
					_, err = f.WriteAt(pattern(n, uint64(step)), int64(off))
				}
				data, rerr := c.ReadFile(ctx, "/f")
				sum, serr := c.Checksum(ctx, "/f")
				if check(t, errors.Join(err, rerr, serr)); sum != dfs.CRC(data) {
					t.Fatalf("step %d of scale %d: %08x, want %08x", step, scale, sum, dfs.CRC(data))
				}
			}
			check(t, f.Close())
		}
		data := report(4 * dfs.MiB)
		check(t, c.WriteFile(ctx, "/f", data, 0o644))
		_, before := cl.Net.Carried(ClientHost(0))
		sum, err := c.Checksum(ctx, "/f")
		if _, after := cl.Net.Carried(ClientHost(0)); err != nil || sum != dfs.CRC(data) || after-before > 100_000 {
			t.Errorf("%08x, %v, by %d bytes", sum, err, after-before)
		}
		_, err = c.Checksum(ctx, "/")
		wantErr(t, "a directory", err, client.ErrIsDir)
	})
}

func TestWalk(t *testing.T) {
	inMemory(t, Config{}, func(ctx context.Context, t *testing.T, cl *Cluster) {
		c := cl.dial(ctx, t)
		defer c.Close()
		check(t, commit(ctx, c, func(b *client.Batch) {
			for _, dir := range []string{"/t", "/t/a", "/t/a/x", "/t/b", "/t/c", "/t/c/x", "/t/d"} {
				b.Mkdir(dir, 0o755)
			}
			b.WriteFile("/t/b/1", nil, 0)
			b.WriteFile("/t/b/2", nil, 0)
			b.Symlink("/t", "/t/b/loop")
			b.Chmod("/t/c", 0o700)
		}))
		ann := c.As(client.Caller{UID: 7})
		for _, at := range []string{"", "/t", "/t/a", "/t/b/1", "/t/c", "/none"} {
			for _, answer := range []error{fs.SkipDir, fs.SkipAll, fs.ErrClosed} {
				var seen [2]string
				visit := func(i int) fs.WalkDirFunc {
					return func(path string, _ fs.DirEntry, err error) error {
						path = "/" + strings.TrimPrefix(path, "/")
						if seen[i] += fmt.Sprintln(path, err != nil); path == at {
							return answer
						}
						return nil
					}
				}
				root := map[bool]string{true: "/none", false: "/t"}[at == "/none"]
				got, want := ann.Walk(ctx, root, visit(0)), fs.WalkDir(ann.FS(ctx), root[1:], visit(1))
				if got != want || seen[0] != seen[1] {
					t.Errorf("%v at %q: %v after\n%swant %v after\n%s", answer, at, got, seen[0], want, seen[1])
				}
			}
		}
	})
}

func TestWatch(t *testing.T) {
	inMemory(t, Config{Certificates: true}, func(ctx context.Context, t *testing.T, cl *Cluster) {
		c, other := two(ctx, t, cl)
		defer c.Close()
		defer other.Close()
		check(t, errors.Join(other.Mkdir(ctx, "/d", 0o755), other.WriteFile(ctx, "/d/old", nil, 0o644)))
		next, stop := iter.Pull2(c.Watch(ctx, "/d"))
		defer stop()
		expect := func(within time.Duration, change func() error, want ...string) {
			t.Helper()
			began, done := time.Now(), make(chan error)
			time.AfterFunc(time.Second, func() { done <- change() }) // while the watcher waits
			for _, w := range want {
				if e, err, _ := next(); err != nil || fmt.Sprint(e.Kind, " ", e.Name) != w {
					t.Fatalf("%+v, %v; want %s", e, err, w)
				}
			}
			if took := time.Since(began) - time.Second; took > within {
				t.Errorf("%v after %v", want, took)
			}
			check(t, <-done)
		}
		const soon = 100 * time.Millisecond
		write := func(name string) func() error {
			return func() error { return other.WriteFile(ctx, "/d/"+name, []byte("x"), 0o644) }
		}
		expect(soon, write("f"), "made old", "made f")
		expect(soon, write("f"), "changed f")
		expect(soon, func() error { return other.Rename(ctx, "/d/f", "/d/a") }, "removed f", "made a")
		expect(soon, func() error { return other.PutFile(ctx, "/d/a", bytes.NewReader(report(9000)), 0o644) }, "changed a")
		expect(10*time.Second, func() error { return errors.Join(cl.KillMaster(ctx), cl.StartMaster(ctx), write("b")()) }, "made b")
		for range 50 { // while the watcher is busy
			check(t, errors.Join(write("b")(), write("gone")(), other.Remove(ctx, "/d/gone")))
		}
		expect(soon, write("c"), "changed b", "made c")
		check(t, other.RemoveAll(ctx, "/d"))
		_, err, _ := next()
		wantErr(t, "the directory has gone", err, client.ErrNotExist)
		ended, cancel := context.WithTimeout(ctx, time.Minute)
		defer cancel()
		for _, err = range c.Watch(ended, "/") {
		}
		wantErr(t, "the end", err, context.DeadlineExceeded)
	})
}

// Flush covers files that have been closed.
func TestFlush(t *testing.T) {
	cfg, fail := powered()
	cfg.Certificates, cfg.Client = true, func(c *client.Config) { c.CacheNames = true }
	inMemory(t, cfg, func(ctx context.Context, t *testing.T, cl *Cluster) {
		c := cl.dial(ctx, t)
		defer c.Close()
		open, err := c.Create(ctx, "/open", 0o644)
		check(t, err)
		for round := range 2 {
			check(t, errors.Join(c.WriteFile(ctx, "/removed", report(9000), 0o644), c.Remove(ctx, "/removed")))
			check(t, c.WriteFile(ctx, fmt.Sprint("/", round), report(dfs.MiB), 0o644))
			_, err = open.WriteAt(report(9000+round), 0)
			check(t, errors.Join(err, c.Inodes().SyncFS(ctx)))
		}
		fail(ctx, t, cl)
		for path, size := range map[string]int{"/0": dfs.MiB, "/1": dfs.MiB, "/open": 9001} {
			if got, err := c.ReadFile(ctx, path); err != nil || !bytes.Equal(got, report(size)) {
				t.Errorf("%s: %s, %v", path, difference(got, report(size)), err)
			}
		}
	})
}

// The master enforces ACLs for every client, and a mount with a delegation decides the same.
func TestACLs(t *testing.T) {
	inMemory(t, Config{Client: func(c *client.Config) { c.CacheNames, c.Umask = true, 0o077 }}, func(ctx context.Context, t *testing.T, cl *Cluster) {
		c := cl.dial(ctx, t)
		defer c.Close()
		ann, bob := client.Caller{UID: 7}, client.Caller{UID: 8}
		acl := []client.ACLEntry{
			{Tag: client.ACLOwner, Perm: 7},
			{Tag: client.ACLOwnerGroup},
			{Tag: client.ACLOther, Perm: 5},
			{Tag: client.ACLUser, ID: ann.UID, Perm: 7},
			{Tag: client.ACLUser, ID: bob.UID},
		}
		ann.GID, bob.GID = 7, 8
		dir, err := c.NewDir(ctx, "/d", 0o777)
		check(t, errors.Join(err, c.SetACL(ctx, "/d", acl), c.SetDefaultACL(ctx, "/d", acl)))
		wantErr(t, "set by another", c.As(ann).SetACL(ctx, "/d", nil), client.ErrNotPermitted)
		check(t, c.As(ann).MkdirAll(ctx, "/d/by/path", 0o777))
		_, err = c.As(bob).Stat(ctx, "/d/by")
		wantErr(t, "a user who is shut out", err, client.ErrPermission)

		tree := c.Inodes()
		check(t, second(tree.GetAttr(ctx, dir.Attr.Inode)))
		time.Sleep(5 * time.Second) // until it caches
		sub, err := tree.Make(ctx, ann, dir.Attr.Inode, []byte("sub"), client.NewNode{Mode: syscall.S_IFDIR | 0o700, Masked: 0o077})
		check(t, err)
		time.Sleep(100 * time.Millisecond)
		f, behind, err := tree.Create(ctx, ann, sub.Inode, []byte("f"), client.NewNode{Mode: 0o600, Masked: 0o066}, true, false)
		if check(t, err); c.Inodes().Pending().None() {
			t.Fatal("the file was not made behind")
		}
		if _, _, ok := tree.LookupKnown(bob.UID, sub.Inode, []byte("f")); ok {
			t.Error("a name is told by the mode alone")
		}
		_, _, err = tree.CreateFile(ctx, bob, sub.Inode, []byte("g"), 0o600, true, false)
		wantErr(t, "a user who is shut out, of a mount", err, client.ErrPermission)
		check(t, f.Close())
		listed, err := c.ReadDir(ctx, "/d/sub")
		check(t, err)
		if told := listed[0].Attr; behind.Mode != 0o664 || told.Mode != behind.Mode || told.ACL != behind.ACL || len(told.ACLEntries()) != 6 {
			t.Errorf("the mount has made %v %v, the master %v %v", behind.Mode, behind.ACLEntries(), told.Mode, told.ACLEntries())
		}

		for id := uint32(100); len(acl) < client.MaxACLEntries-1; id++ { // and the mask
			acl = append(acl, client.ACLEntry{Tag: client.ACLGroup, ID: id})
		}
		check(t, c.SetACL(ctx, "/d", acl))
		wantErr(t, "33 entries", c.SetACL(ctx, "/d", append(acl, client.ACLEntry{Tag: client.ACLGroup, ID: 1})), client.ErrTooBig)
		acl[0].Perm = 0
		check(t, c.As(ann).SetACL(ctx, "/d/by", acl))
		_, err = c.As(ann).ReadDir(ctx, "/d/by")
		wantErr(t, "an owner who is shut out, though another entry names her", err, client.ErrPermission)
		check(t, c.As(ann).Chmod(ctx, "/d/by", 0o700))
	})
}

func TestFlags(t *testing.T) {
	inMemory(t, Config{}, func(ctx context.Context, t *testing.T, cl *Cluster) {
		c, writer := two(ctx, t, cl)
		defer c.Close()
		defer writer.Close()
		check(t, commit(ctx, c, func(b *client.Batch) { b.Mkdir("/t", 0o777); b.Mkdir("/t/d", 0o777) }))
		f, err := writer.Create(ctx, "/t/d/f", 0o666)
		check(t, err)
		_, err = f.Write(report(9000))
		check(t, errors.Join(err, c.SetFlags(ctx, "/t/d/f", client.Immutable)))
		_, err = f.Write([]byte("x"))
		wantErr(t, "a file that was open", err, client.ErrNotPermitted)
		_ = f.Close() // it repeats the error
		wantErr(t, "a tree with it", c.RemoveAll(ctx, "/t"), client.ErrNotPermitted)
		check(t, c.SetReplication(ctx, "/t/d/f", 2))

		check(t, c.SetFlags(ctx, "/t/d/f", client.AppendOnly))
		wantErr(t, "replaced", c.PutFile(ctx, "/t/d/f", strings.NewReader(""), 0), client.ErrNotPermitted)
		f, err = writer.OpenFile(ctx, "/t/d/f", os.O_WRONLY|os.O_APPEND|os.O_CREATE, 0)
		check(t, err)
		_, err = f.Write([]byte("x"))
		check(t, err)
		wantErr(t, "zeroed", f.Zero(ctx, 0, 1), client.ErrNotPermitted)
		check(t, f.Close())
		if got, err := c.ReadFile(ctx, "/t/d/f"); err != nil || string(got) != string(report(9000))+"x" {
			t.Fatal(len(got), err)
		}

		// While anything is protected, a tree that is too large to check at once is removed in
		// parts.
		for part := range 5 {
			check(t, commit(ctx, c, func(b *client.Batch) {
				if part == 0 {
					b.Mkdir("/large", 0o755)
				}
				for i := range 250 {
					b.WriteFile(fmt.Sprint("/large/", part, "-", i), nil, 0)
				}
			}))
		}
		check(t, errors.Join(c.RemoveAll(ctx, "/large"), c.SetFlags(ctx, "/t/d/f", 0), c.RemoveAll(ctx, "/t")))
	})
}

// TestRemoveAllBesideAnother: RemoveAll succeeds if another client concurrently removes part of a
// large tree.
func TestRemoveAllBesideAnother(t *testing.T) {
	suite.Long(t)
	var meanwhile atomic.Pointer[func()]
	faults := func(_ context.Context, _, method string) rpc.Fault {
		if strings.HasSuffix(method, "/GetAttr") {
			if f := meanwhile.Swap(nil); f != nil {
				(*f)()
			}
		}
		return rpc.Fault{}
	}
	inMemory(t, Config{Chunkservers: 1, Faults: faults}, func(ctx context.Context, t *testing.T, cl *Cluster) {
		a, b := two(ctx, t, cl)
		defer a.Close()
		defer b.Close()
		check(t, a.Chmod(ctx, "/", 0o777))
		user := a.As(client.Caller{UID: 1000, GID: 1000})
		for i := range namespace.MaxTreeNames + 1 {
			check(t, user.MkdirAll(ctx, fmt.Sprint("/large/", i), 0o755))
		}
		meanwhile.Store(new(func() { check(t, b.RemoveAll(ctx, "/large")) }))
		if err := user.RemoveAll(ctx, "/large"); err != nil || meanwhile.Load() != nil {
			t.Errorf("%v; the other has come between: %v", err, meanwhile.Load() == nil)
		}
	})
}

// TestFailedAppendCountsNothing: a program that resumes after the count that Write returned loses
// no bytes.
func TestFailedAppendCountsNothing(t *testing.T) {
	inMemory(t, Config{Chunkservers: 1}, func(ctx context.Context, t *testing.T, cl *Cluster) {
		c := cl.dial(ctx, t)
		f, err := c.OpenFile(ctx, "/log", os.O_WRONLY|os.O_CREATE|os.O_APPEND, 0o644)
		check(t, err)
		check(t, cl.KillMaster(ctx))
		short, cancel := context.WithTimeout(ctx, time.Second)
		defer cancel()
		if n, err := f.WithContext(short).WriteString("line"); n != 0 || err == nil {
			t.Errorf("%d bytes, %v", n, err)
		}
		check(t, cl.StartMaster(ctx))
		_ = f.Close() // it may repeat the error
	})
}
