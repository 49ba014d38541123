package testcluster

import (
	"bytes"
	"context"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"dfs/client"
	"dfs/internal/dfs"
	"dfs/internal/rpc"
	"dfs/master"
	dfsv1 "dfs/proto/dfs/v1"
)

// fileRun is a cluster with a directory of small files, of which every third has a chunk.
type fileRun struct {
	*cached
	inodes []dfs.InodeID
	want   [][]byte

	calls, lookups atomic.Int64 // to the leader: by clients about files, and by chunkservers
	delay          atomic.Int64 // of GetChunks
}

// withFileRun has client b, or with own client a, create n files.
func withFileRun(t *testing.T, n int, own bool, f func(w *fileRun)) {
	w := &fileRun{}
	cfg := Config{Chunkservers: 3, Client: func(c *client.Config) { c.CacheNames = true }}
	cfg.Faults = func(_ context.Context, _, method string) rpc.Fault {
		switch method {
		case dfsv1.Master_GetChunks_FullMethodName:
			w.calls.Add(1)
			return rpc.Fault{Delay: time.Duration(w.delay.Load())}
		case dfsv1.Master_Open_FullMethodName:
			w.calls.Add(1)
		case dfsv1.Master_ReportFailure_FullMethodName:
			w.lookups.Add(1)
		}
		return rpc.Fault{}
	}
	inMemory(t, cfg, func(ctx context.Context, t *testing.T, cl *Cluster) {
		a, b := two(ctx, t, cl)
		defer a.Close()
		defer b.Close()
		w.cached = &cached{t: t, ctx: ctx, cl: cl, a: a.Inodes(), b: b.Inodes()}
		creator := w.b
		if own {
			creator = w.a
		}
		time.Sleep(time.Second) // the caches are trusted by then
		dir, err := creator.Make(ctx, nobody, dfs.RootInode, []byte("dir"), client.NewNode{Mode: 0o040755})
		w.must(err)
		time.Sleep(time.Second) // the creator has reserved inode numbers by then
		for i := range n {
			data := pattern([]int{100, 3000, 6000}[i%3], uint64(i))
			file, attr, err := creator.CreateFile(ctx, nobody, dir.Inode, fmt.Append(nil, i), 0o644, true, false)
			w.must(err)
			for _, part := range [][]byte{data, data[:1]} { // after an overwrite, the creator does not cache the bytes
				_, err = file.WriteAt(part, 0)
				w.must(err)
			}
			w.must(file.Close())
			w.inodes, w.want = append(w.inodes, attr.Inode), append(w.want, data)
		}
		if !own {
			time.Sleep(time.Minute) // the primaries release their leases
			_, err = w.a.ReadDir(ctx, nobody, dfs.RootInode, nil, 1)
			w.must(err)
			time.Sleep(time.Second) // the idle client trusts its cache again
		}
		_, err = w.a.ReadDir(ctx, nobody, dir.Inode, nil, 1000)
		w.must(err)
		w.calls.Store(0)
		w.lookups.Store(0)
		f(w)
	})
}

// check has client a read the files from first to before end.
func (w *fileRun) check(first, end int) {
	w.t.Helper()
	for i := first; i < end; i++ {
		f, _, err := w.a.OpenFile(w.ctx, nobody, w.inodes[i], true, false)
		w.must(err)
		p := make([]byte, 10_000)
		if n, err := f.ReadAt(p, 0); !bytes.Equal(p[:n], w.want[i]) {
			w.t.Errorf("file %d: read %d wrong bytes (%v), want %d", i, n, err, len(w.want[i]))
		}
		w.must(f.Close())
	}
}

// change has a client open file i for writing and pass it to do.
func (w *fileRun) change(c client.Inodes, i int, do func(*client.File) error) {
	w.t.Helper()
	f, _, err := c.OpenFile(w.ctx, nobody, w.inodes[i], true, true)
	w.must(err)
	w.must(do(f))
	w.must(f.Close())
}

// Reading many small files takes few calls to the leader, and reading a single one fetches no
// others.
func TestPrefetchCalls(t *testing.T) {
	const files = 150
	withFileRun(t, files, false, func(w *fileRun) {
		w.check(2, 3)
		time.Sleep(time.Second)
		w.check(3, 4)
		if got := w.calls.Load(); got != 2 {
			t.Errorf("%d calls for two files, want one each", got)
		}
		w.check(4, files)
		if got := w.calls.Load(); got > files/6 {
			t.Errorf("%d calls for %d files", got, files)
		}
		if got := w.lookups.Load(); got > files/3/2 {
			t.Errorf("%d lookups for %d chunks", got, files/3)
		}
	})
}

// A file that another client changes after its batch was fetched is read correctly.
func TestPrefetchedFileChanges(t *testing.T) {
	withFileRun(t, 24, false, func(w *fileRun) {
		w.check(0, 8)
		time.Sleep(100 * time.Millisecond) // the prefetches end
		before := w.calls.Load()
		w.check(23, 24)
		if w.calls.Load() != before {
			t.Fatal("the files were not prefetched")
		}
		for i := 9; i < 18; i++ { // each change meets each size
			w.change(w.b, i, func(f *client.File) (err error) {
				switch i / 3 {
				case 3:
					copy(w.want[i], "new")
					_, err = f.WriteAt([]byte("new"), 0)
				case 4:
					w.want[i] = pattern(8000, 1)
					_, err = f.WriteAt(w.want[i], 0)
				case 5:
					w.want[i] = w.want[i][:10]
					err = f.Truncate(w.ctx, 10)
				}
				return err
			})
		}
		w.check(8, 24)
	})
}

// A client reads its own write-back, even if a prefetch returns the older bytes after the write.
func TestPrefetchMeetsOwnWrite(t *testing.T) {
	withFileRun(t, 8, true, func(w *fileRun) {
		w.check(0, 2)
		w.delay.Store(int64(20 * time.Millisecond))
		f, _, err := w.a.OpenFile(w.ctx, nobody, w.inodes[2], true, false)
		w.must(err)
		defer f.Close()
		go f.ReadAt(make([]byte, 1), 0) // the third file starts the prefetch
		time.Sleep(5 * time.Millisecond)
		w.change(w.a, 4, func(f *client.File) error {
			copy(w.want[4], "new")
			_, err := f.LowLevel().WriteBackAt([]byte("new"), 0)
			time.Sleep(30 * time.Millisecond) // the prefetch returns before the write is committed
			return err
		})
		w.check(4, 5)
	})
}

// The leader checks each prefetched file as it checks a request of its own, and omits only those
// that fail.
func TestPrefetchChecksEachFile(t *testing.T) {
	log := filepath.Join(t.TempDir(), "audit.log")
	cfg := Config{Certificates: true, Master: func(c *master.Config) { c.AuditLog = log }}
	inMemory(t, cfg, func(ctx context.Context, t *testing.T, cl *Cluster) {
		boss := asRoot(ctx, t, cl)
		defer boss.Close()
		ws1, leave := newSingle(ctx, t, cl, "ws1")
		defer leave()
		who := &dfsv1.Caller{Uid: ann.UID}
		file := func(name string, size int, mode os.FileMode) *dfsv1.PrefetchFile {
			ws1.must(boss.WriteFile(ctx, "/"+name, make([]byte, size), mode))
			found, err := ws1.master.GetAttr(ctx, &dfsv1.GetAttrRequest{Caller: who, Ref: &dfsv1.Ref{Path: []byte(name)}})
			ws1.must(err)
			return &dfsv1.PrefetchFile{Inode: found.GetAttr().GetInode(), Permit: found.GetAttr().GetPermit()}
		}
		small, large, secret := file("small", 100, 0o644), file("large", 10_000, 0o644), file("secret", 100, 0o600)
		ask := func(files ...*dfsv1.PrefetchFile) []*dfsv1.GetChunksReply {
			reply, err := ws1.master.GetChunks(ctx, &dfsv1.GetChunksRequest{Caller: who, Inode: small.Inode, Permit: small.Permit, Count: 1, Prefetch: files})
			ws1.must(err)
			return reply.GetPrefetched()
		}

		noPermit, missing := &dfsv1.PrefetchFile{Inode: small.Inode}, &dfsv1.PrefetchFile{Inode: 1 << 40}
		got := ask(secret, noPermit, missing, small, large)
		if len(got) != 2 || len(got[0].GetInlineData()) != 100 || len(got[1].GetChunks()[0].GetReplicas()[0].GetPermit()) == 0 {
			t.Errorf("prefetched %v, want the small file's bytes and a permit for the large file's chunk", got)
		}
		if got := ask(slices.Repeat([]*dfsv1.PrefetchFile{small}, 1000)...); len(got) != dfs.PrefetchMax {
			t.Errorf("prefetched %d files, want %d", len(got), dfs.PrefetchMax)
		}
	})
	text, err := os.ReadFile(log)
	if n := strings.Count(string(text), "getchunks"); n != 1 {
		t.Errorf("the audit log has %d refused prefetches (%v), want one:\n%s", n, err, text)
	}
}

// TestPrefetchOfPrivateFiles: a machine on which root counts as nobody prefetches its users' files.
func TestPrefetchOfPrivateFiles(t *testing.T) {
	const files = 100
	var calls atomic.Int64
	cfg := Config{Certificates: true, Client: func(c *client.Config) { c.CacheNames = true }}
	cfg.Faults = func(_ context.Context, _, method string) rpc.Fault {
		if method == dfsv1.Master_GetChunks_FullMethodName {
			calls.Add(1)
		}
		return rpc.Fault{}
	}
	withDirD(t, cfg, func(ctx context.Context, t *testing.T, cl *Cluster, writer *client.Client) {
		for i := range files {
			check(t, writer.WriteFile(ctx, fmt.Sprintf("/d/%03d", i), []byte("text"), 0o600))
		}
		reader, who := cl.dial(ctx, t), client.Caller{UID: 1000, GID: 1000}
		defer reader.Close()
		time.Sleep(time.Second) // Its cache is trusted by then.
		dir, err := reader.Inodes().Lookup(ctx, who, dfs.RootInode, []byte("d"))
		check(t, err)
		page, err := reader.Inodes().ReadDir(ctx, who, dir.Inode, nil, files)
		check(t, err)
		calls.Store(0)
		for _, e := range page.Entries {
			f, _, err := reader.Inodes().OpenFile(ctx, who, e.Attr.Inode, true, false)
			check(t, err)
			check(t, second(f.ReadAt(make([]byte, 4), 0)))
			check(t, f.Close())
		}
		if n := calls.Load(); n > files/4 {
			t.Errorf("%d files take %d calls", len(page.Entries), n)
		}
	})
}
