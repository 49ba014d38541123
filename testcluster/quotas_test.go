package testcluster

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"

	"dfs/client"
	"dfs/internal/dfs"
	"dfs/internal/suite"
	"dfs/master"
)

func setQuota(ctx context.Context, t *testing.T, c *client.Client, path string, names, space int64) {
	t.Helper()
	check(t, c.Admin().SetQuota(ctx, path, client.QuotaChange{Names: &names, Space: &space}))
}

func sumsOf(ctx context.Context, t *testing.T, c *client.Client, path string) client.Summary {
	t.Helper()
	s, ok, err := c.Sums(ctx, path)
	if err != nil || !ok {
		t.Fatalf("sums of %s: %v, %v", path, ok, err)
	}
	return s
}

// The write that does not fit fails. What was written before is kept, and is counted while the file
// is still open.
func TestWriterFillsAQuota(t *testing.T) {
	inMemory(t, Config{}, func(ctx context.Context, t *testing.T, cl *Cluster) {
		c := cl.dial(ctx, t)
		check(t, c.Mkdir(ctx, "/team", 0o777))
		setQuota(ctx, t, c, "/team", client.NoLimit, 6*dfs.MiB+1)
		f, err := c.CreateFile(ctx, "/team/f", os.O_WRONLY, 0o644, client.CreateOptions{ChunkSize: dfs.MiB})
		check(t, err)
		data := pattern(3*dfs.MiB, 1)
		n, err := f.Write(data)
		if n != 2*dfs.MiB || !errors.Is(err, client.ErrSpaceQuota) || !errors.Is(err, syscall.EDQUOT) {
			t.Fatalf("wrote %d bytes: %v", n, err)
		}
		if s := sumsOf(ctx, t, c, "/"); s.Length != 2*dfs.MiB || s.Space != 6*dfs.MiB {
			t.Errorf("the sums with the open file are %+v", s)
		}
		if err := f.Close(); !errors.Is(err, client.ErrSpaceQuota) {
			t.Errorf("Close does not repeat the write's error: %v", err)
		}
		wantContent(ctx, t, c, "/team/f", data[:n])
		r, err := c.Admin().ClusterReport(ctx)
		if err != nil || r.QuotasNearlyFull != 1 || len(r.FullestQuotas) != 1 || r.FullestQuotas[0].Path != "/team" {
			t.Errorf("the report has %+v, %v", r.FullestQuotas, err)
		}
	})
}

// A client that was cut off returns with files that it has acknowledged, for a directory that is
// now full. None is lost, and its next create is refused.
func TestPendingFilesForAFullDirectory(t *testing.T) {
	withCaches(t, func(w *cached) {
		dir := w.own()
		w.makeFile(dir, "first", 2*dfs.InlineMax)
		w.must(w.a.SyncDir(w.ctx, dir))
		w.cl.Net.Cut(MasterHost, w.hostA)
		sizes := []int{0, 100, 2 * dfs.InlineMax}
		var files []*client.File
		for i, size := range sizes {
			f, _, err := w.a.CreateFile(w.ctx, nobody, dir, fmt.Append(nil, i), 0o640, true, false)
			w.must(err)
			time.Sleep(100 * time.Millisecond) // the creation is sent, without a request for a chunk
			_, err = f.LowLevel().WriteBackAt(pattern(size, 3), 0)
			w.must(err)
			files = append(files, f)
		}
		setQuota(w.ctx, t, w.clientB, "/", 1, 1)
		w.cl.Net.Heal(MasterHost, w.hostA)
		for _, f := range files {
			w.must(f.Close())
		}
		w.must(w.a.SyncDir(w.ctx, dir))
		if _, _, err := w.a.CreateFile(w.ctx, nobody, dir, []byte("more"), 0o640, true, false); !errors.Is(err, client.ErrNameQuota) {
			t.Errorf("the next create: %v", err)
		}
		for i, size := range sizes {
			wantContent(w.ctx, t, w.clientB, fmt.Sprint("/own/", i), pattern(size, 3))
		}
		w.must(w.cl.runningMaster(0).CheckSums())
	})
}

// A client that creates names by itself stops doing so before it reaches the limit.
func TestWriteBackStopsAtAQuota(t *testing.T) {
	suite.Long(t)
	withCaches(t, func(w *cached) {
		const limit = 5000
		setQuota(w.ctx, t, w.clientB, "/", limit, client.NoLimit)
		dir, before := w.own(), w.all.Load()
		var err error
		for i := 0; err == nil; i++ {
			if _, err = w.a.Make(w.ctx, nobody, dir, fmt.Append(nil, i), client.NewNode{Mode: 0o040755}); i == 500 && w.all.Load()-before > 100 {
				t.Fatalf("%d calls far from the limit", w.all.Load()-before)
			}
		}
		if q := sumsOf(w.ctx, t, w.clientB, "/").Quota; !errors.Is(err, client.ErrNameQuota) || q.Names != limit {
			t.Fatalf("%v with %+v", err, q)
		}
	})
}

// Pending changes in many deep directories change more sums than fit into one command.
func TestWriteBackInManyDeepDirectories(t *testing.T) {
	suite.Long(t)
	withCaches(t, func(w *cached) {
		const trees, depth = 80, 200
		var dirs []dfs.InodeID
		for i := range trees {
			path := fmt.Sprint("/t", i, strings.Repeat("/d", depth))
			w.must(w.clientA.MkdirAll(w.ctx, path, 0o755))
			info, err := w.clientA.Stat(w.ctx, path)
			w.must(err)
			leaf, err := w.a.Make(w.ctx, nobody, info.Attr.Inode, []byte("leaf"), client.NewNode{Mode: 0o040755})
			w.must(err)
			dirs = append(dirs, leaf.Inode)
		}
		time.Sleep(time.Second) // for inode numbers
		before := sumsOf(w.ctx, t, w.clientB, "/").Files
		calls := w.all.Load()
		for _, dir := range dirs {
			w.makeFile(dir, "f", 0)
		}
		for _, dir := range dirs {
			w.must(w.a.SyncDir(w.ctx, dir))
		}
		if calls = w.all.Load() - calls; calls > trees/4 {
			t.Fatalf("the changes took %d calls, so they were not sent together", calls)
		}
		if files := sumsOf(w.ctx, t, w.clientB, "/").Files - before; files != trees {
			t.Fatalf("%d files were created, want %d", files, trees)
		}
		w.must(w.cl.runningMaster(0).CheckSums())
	})
}

// A restore shortens a file and adds lost+found without commands, so the leader counts again. It is
// killed right after its start, and the quota survives both.
func TestRestoreCountsAgain(t *testing.T) {
	suite.Long(t)
	var dir string // the master's
	inMemory(t, Config{Master: func(c *master.Config) { dir = c.Dir }}, func(ctx context.Context, t *testing.T, cl *Cluster) {
		c := cl.dial(ctx, t)
		check(t, c.Mkdir(ctx, "/team", 0o777))
		mustWriteFile(ctx, t, c, "/team/cut", pattern(50_000, 1))
		check(t, c.Link(ctx, "/team/cut", "/link"))
		setQuota(ctx, t, c, "/team", 2, client.NoLimit)
		file := filepath.Join(filepath.Dir(dir), "backup")
		takeBackup(ctx, t, cl, file)
		check(t, c.Truncate(ctx, "/team/cut", 20_000))
		mustWriteFile(ctx, t, c, "/later", pattern(10_000, 2))

		check(t, cl.KillMaster(ctx))
		check(t, os.RemoveAll(dir))
		_, err := master.Restore(ctx, master.RestoreConfig{Dir: dir, File: file})
		check(t, err)
		check(t, cl.StartMaster(ctx))
		cl.dial(ctx, t)
		check(t, cl.KillMaster(ctx))
		check(t, cl.StartMaster(ctx))
		c = cl.dial(ctx, t)
		eventually(t, time.Minute, "counted", func() bool {
			q, err := c.Admin().Quotas(ctx)
			return err == nil && len(q) == 1 && q[0].Path == "/team" && !q[0].Counting
		})
		check(t, cl.runningMaster(0).CheckSums())
		if err := c.Mkdir(ctx, "/team/more", fs.ModePerm); !errors.Is(err, client.ErrNameQuota) {
			t.Errorf("mkdir after the restore: %v", err)
		}
	})
}
