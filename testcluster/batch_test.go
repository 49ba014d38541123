package testcluster

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"strings"
	"sync/atomic"
	"syscall"
	"testing"
	"testing/iotest"
	"time"

	"dfs/client"
	"dfs/internal/dfs"
	"dfs/internal/rpc"
)

// treeOf returns the paths below a directory, small files with their content.
func treeOf(ctx context.Context, t *testing.T, c *client.Client, root string) string {
	t.Helper()
	var all []string
	check(t, c.Walk(ctx, root, func(path string, d fs.DirEntry, err error) error {
		if err == nil && d.Type().IsRegular() {
			var data []byte
			data, err = c.ReadFile(ctx, path)
			path += fmt.Sprintf("=%.10s", data)
		}
		all = append(all, path)
		return err
	}))
	return strings.Join(all[1:], " ")
}

func commit(ctx context.Context, c *client.Client, fill func(b *client.Batch)) error {
	var b client.Batch
	fill(&b)
	return c.Commit(ctx, &b)
}

func TestBatch(t *testing.T) {
	inMemory(t, Config{Certificates: true}, func(ctx context.Context, t *testing.T, cl *Cluster) {
		c, other := two(ctx, t, cl)
		defer c.Close()
		defer other.Close()
		check(t, commit(ctx, c, func(b *client.Batch) {
			b.If(client.Absent("/t"))
			b.Mkdir("/t", 0o755)
			b.Mkdir("/t/new", 0o755)
			b.WriteFile("/t/new/f", []byte("first"), 0o644)
			b.WriteFile("/t/new/f", []byte("2nd"), 0o644)
			b.Rename("/t/new", "/t/d")
			b.Mkdir("/t/e", 0o755)
			b.Symlink("d/f", "/t/link")
			b.Chmod("/t/link", 0o600)
		}))
		check(t, c.WriteFile(ctx, "/t/large", make([]byte, 5000), 0o644))
		before := treeOf(ctx, t, other, "/t")
		if !strings.HasPrefix(before, "/t/d /t/d/f=2nd /t/e /t/large=") {
			t.Fatal(before)
		}
		stat := func(path string) *client.FileInfo {
			info, err := c.Stat(ctx, path)
			check(t, err)
			return info
		}
		old, dir := stat("/t/d/f"), stat("/t/e")
		check(t, other.Touch(ctx, "/t/d/f"))
		check(t, errors.Join(other.Mkdir(ctx, "/t/e/x", 0o755), other.Remove(ctx, "/t/e/x")))
		written := reopened(ctx, t, other, "/t/large")
		_, err := written.WriteAt([]byte{0}, 0)
		check(t, err)
		for _, k := range []struct {
			what string
			last func(b *client.Batch)
			want error
		}{
			{"a name that exists", func(b *client.Batch) { b.If(client.Absent("/t/link")) }, client.ErrConflict},
			{"a file that has changed", func(b *client.Batch) { b.If(client.Unchanged("/t/d/f", old)) }, client.ErrConflict},
			{"a directory that has", func(b *client.Batch) { b.If(client.Unchanged("/t/e", dir)) }, client.ErrConflict},
			{"another file", func(b *client.Batch) { b.If(client.Unchanged("/t/d", stat("/t/e"))) }, client.ErrConflict},
			{"a file that is being written", func(b *client.Batch) { b.If(client.Unchanged("/t/large", stat("/t/large"))) }, client.ErrInvalid},
			{"a name removed twice", func(b *client.Batch) { b.Remove("/t/link") }, client.ErrNotExist},
			{"a directory that is not empty", func(b *client.Batch) { b.Remove("/t/moved") }, syscall.ENOTEMPTY},
			{"a directory into itself", func(b *client.Batch) { b.Rename("/t/moved", "/t/moved/d") }, client.ErrInvalid},
			{"another's directory", func(b *client.Batch) { b.Chmod("/", 0) }, client.ErrNotPermitted},
			{"chunks to cut off", func(b *client.Batch) { b.WriteFile("/t/large", nil, 0o644) }, client.ErrFileTooLarge},
			{"too many bytes", func(b *client.Batch) { b.WriteFile("/t/x", make([]byte, 5000), 0o644) }, client.ErrFileTooLarge},
			{"a relative path", func(b *client.Batch) { b.Remove("x") }, client.ErrInvalid},
			{"too many changes", func(b *client.Batch) {
				for range client.MaxBatch {
					b.Chmod("/t", 0o755)
				}
			}, client.ErrTooBig},
			{"too many bytes in all", func(b *client.Batch) {
				for range 250 {
					b.WriteFile("/t/x", make([]byte, client.MaxSmallFile), 0o644)
				}
			}, client.ErrTooBig},
		} {
			wantErr(t, k.what, commit(ctx, c, func(b *client.Batch) {
				b.Remove("/t/link")
				b.WriteFile("/t/d/f", []byte("never"), 0o644)
				b.Rename("/t/d", "/t/moved")
				k.last(b)
			}), k.want)
			if now := treeOf(ctx, t, other, "/t"); now != before {
				t.Fatalf("%s: %s", k.what, now)
			}
		}
		check(t, written.Close())
		check(t, commit(ctx, c, func(b *client.Batch) { // the most that one may hold, and two directories lose their names
			b.If(client.Unchanged("/t/large", stat("/t/large")), client.Unchanged("/t/link", stat("/t/link")))
			b.Rename("/t/d", "/t/d2")
			b.Remove("/t/e")
			for i := range 215 {
				b.WriteFile(fmt.Sprint("/t/d2/", i), make([]byte, client.MaxSmallFile), 0o644)
			}
		}))
	})
}

// A batch sees a mount's write-back changes, and the mount sees the batch at once.
func TestBatchBesideAMount(t *testing.T) {
	inMemory(t, Config{Client: func(c *client.Config) { c.CacheNames = c.Name == "mount" }}, func(ctx context.Context, t *testing.T, cl *Cluster) {
		c := cl.dial(ctx, t)
		defer c.Close()
		m, err := cl.Client(ctx, "mount")
		check(t, err)
		defer m.Close()
		tree, root := m.Inodes(), client.Caller{}
		_, err = tree.GetAttr(ctx, client.RootInode)
		check(t, err)
		time.Sleep(5 * time.Second)
		dir, err := tree.Make(ctx, root, client.RootInode, []byte("d"), client.NewNode{Mode: syscall.S_IFDIR | 0o777})
		check(t, err)
		time.Sleep(time.Second)
		f, made, err := tree.CreateFile(ctx, root, dir.Inode, []byte("f"), 0o666, true, false)
		check(t, err)
		if m.Inodes().Pending().None() {
			t.Fatal("the file was not made behind")
		}
		wantErr(t, "absent", commit(ctx, c, func(b *client.Batch) { b.If(client.Absent("/d/f")) }), client.ErrConflict)
		check(t, f.Close())
		check(t, commit(ctx, c, func(b *client.Batch) { b.Rename("/d/f", "/d/g"); b.WriteFile("/d/g", []byte("new"), 0) }))
		_, err = tree.Lookup(ctx, root, dir.Inode, []byte("f"))
		wantErr(t, "the old name", err, client.ErrNotExist)
		if a, err := tree.GetAttr(ctx, made.Inode); err != nil || a.Size != 3 {
			t.Fatal(a, err)
		}
	})
}

func TestPutFile(t *testing.T) {
	var lose atomic.Pointer[func(method string) bool] // its reply
	cfg := Config{Faults: func(_ context.Context, _, method string) rpc.Fault {
		f := lose.Load()
		return rpc.Fault{DropReply: f != nil && (*f)(method)}
	}}
	inMemory(t, cfg, func(ctx context.Context, t *testing.T, cl *Cluster) {
		c, doomed := two(ctx, t, cl)
		defer c.Close()
		put := func(size int) {
			t.Helper()
			check(t, c.PutFile(ctx, "/f", bytes.NewReader(report(size)), 0o640))
			if got, err := c.ReadFile(ctx, "/f"); err != nil || !bytes.Equal(got, report(size)) {
				t.Fatalf("%d bytes: %s, %v", size, difference(got, report(size)), err)
			}
		}
		put(2 * dfs.MiB)
		reader, err := c.Open(ctx, "/f")
		check(t, err)
		for _, size := range []int{0, dfs.InlineMax, dfs.InlineMax + 1, 10} {
			put(size)
		}
		if got, err := io.ReadAll(reader); err != nil || !bytes.Equal(got, report(2*dfs.MiB)) {
			t.Fatalf("a reader of the old file: %d bytes, %v", len(got), err)
		}
		check(t, reader.Close())

		for _, step := range []string{"Create", "AddChunk", "CommitLength", "Batch"} { // the master restarts before its answer arrives
			restarted, once := make(chan error, 1), atomic.Bool{}
			lose.Store(new(func(method string) bool {
				if !strings.HasSuffix(method, "Master/"+step) || once.Swap(true) {
					return false
				}
				go func() {
					time.Sleep(time.Millisecond)
					restarted <- errors.Join(cl.KillMaster(ctx), cl.StartMaster(ctx))
				}()
				return true
			}))
			put(10_000 + len(step))
			check(t, <-restarted)
		}
		put(10)

		broken := errors.New("broken")
		wantErr(t, "a source that fails", c.PutFile(ctx, "/f", io.MultiReader(bytes.NewReader(report(dfs.MiB)), iotest.ErrReader(broken)), 0o644), broken)
		check(t, c.Mkdir(ctx, "/d", 0o755))
		wantErr(t, "in place of a directory", c.PutFile(ctx, "/d", bytes.NewReader(report(5000)), 0o644), client.ErrIsDir)
		f, err := doomed.CreateUnnamedFile(ctx, "/d", 0o644, client.CreateOptions{})
		check(t, err)
		_, err = f.Write(report(dfs.MiB))
		check(t, err)
		wantErr(t, "published by another client", commit(ctx, c, func(b *client.Batch) { b.Publish(f, "/stolen") }), client.ErrNotExist)
		cl.Net.Kill(ClientHost(1))
		defer doomed.Close()
		time.Sleep(2 * time.Minute)
		stats, err := c.StatFS(ctx)
		if now := treeOf(ctx, t, c, "/"); err != nil || stats.Inodes != 3 || stats.Chunks != 0 || now != "/d /f="+string(report(10)) {
			t.Fatalf("left: %+v, %q, %v", stats, now, err)
		}
	})
}

func TestUpdate(t *testing.T) {
	inMemory(t, Config{}, func(ctx context.Context, t *testing.T, cl *Cluster) {
		c, other := two(ctx, t, cl)
		defer c.Close()
		defer other.Close()
		both := func(text string) error {
			return commit(ctx, other, func(b *client.Batch) { b.WriteFile("/a", []byte(text), 0o644); b.WriteFile("/b", []byte(text), 0o644) })
		}
		check(t, both("0"))
		runs := 0
		check(t, c.Update(ctx, func(tx *client.Tx) error {
			runs++
			a, _ := tx.ReadFile("/a")
			if runs == 1 {
				check(t, both("1"))
			}
			if b, err := tx.ReadFile("/b"); err == nil && !bytes.Equal(a, b) {
				t.Errorf("run %d sees %s and %s", runs, a, b)
			}
			if _, err := tx.Stat("/c"); runs == 2 {
				wantErr(t, "what is not there", err, client.ErrNotExist)
				check(t, other.WriteFile(ctx, "/c", nil, 0o644))
			}
			tx.WriteFile("/a", append(a, '+'), 0o644)
			if own, err := tx.ReadFile("//a"); err != nil || string(own) != string(a)+"+" {
				t.Errorf("its own write: %q, %v", own, err)
			}
			return nil // also when a read has failed
		}))
		const want = "/a=1+ /b=1 /c="
		if now := treeOf(ctx, t, c, "/"); runs != 3 || now != want {
			t.Fatalf("after %d runs: %s", runs, now)
		}

		own := errors.New("its own")
		wantErr(t, "an error", c.Update(ctx, func(tx *client.Tx) error { tx.Remove("/a"); return own }), own)
		wantErr(t, "a condition that was given", c.Update(ctx, func(tx *client.Tx) error { tx.If(client.Absent("/b")); tx.Remove("/a"); return nil }), client.ErrConflict)
		func() {
			defer func() { wantErr(t, "a panic", recover().(error), own) }()
			_ = c.Update(ctx, func(tx *client.Tx) error { tx.Remove("/a"); panic(own) })
		}()
		if now := treeOf(ctx, t, c, "/"); now != want {
			t.Fatal(now)
		}

		f, err := other.OpenFile(ctx, "/large", os.O_WRONLY|os.O_CREATE, 0o644)
		check(t, err)
		_, err = f.Write(report(5000))
		check(t, err)
		refused := func(what string, fn func(tx *client.Tx) (any, error)) {
			t.Helper()
			wantErr(t, what, c.Update(ctx, func(tx *client.Tx) error { _, err := fn(tx); return err }), client.ErrInvalid)
		}
		refused("a file that is being written", func(tx *client.Tx) (any, error) { return tx.Stat("/large") })
		check(t, f.Close())
		refused("a large file", func(tx *client.Tx) (any, error) { return tx.ReadFile("/large") })
		refused("what it has moved", func(tx *client.Tx) (any, error) { tx.Rename("/a", "/d"); return tx.ReadFile("/d") })
		refused("a directory that it changes", func(tx *client.Tx) (any, error) { tx.Remove("/a"); return tx.ReadDirNames("/") })
	})
}

// A program that does not know whether Commit has happened commits again.
func TestPublishAgain(t *testing.T) {
	inMemory(t, Config{}, func(ctx context.Context, t *testing.T, cl *Cluster) {
		c := cl.dial(ctx, t)
		defer c.Close()
		f, err := c.CreateUnnamedFile(ctx, "/", 0o644, client.CreateOptions{})
		check(t, err)
		for range 2 {
			check(t, commit(ctx, c, func(b *client.Batch) { b.Publish(f, "/f") }))
		}
		check(t, errors.Join(f.Close(), second(c.Stat(ctx, "/f"))))
	})
}
