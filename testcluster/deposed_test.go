package testcluster

import (
	"context"
	"errors"
	"fmt"
	"io"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"dfs/client"
	"dfs/internal/dfs"
	"dfs/internal/suite"
	"dfs/master"
)

// A leader answers caching clients without asking a follower (docs/design/caching.md). Here they
// stay with a leader that has been deposed and does not know it, because its clock is slow. They
// keep missing their caches while the new leader changes everything. The simulation's clients
// rarely do that: their first change blocks them until the partition ends.
func TestReadsAtDeposedLeader(t *testing.T) {
	suite.Long(t)
	t.Run("partitioned", func(t *testing.T) { readAtDeposedLeader(t, 0) })
	t.Run("briefly frozen", func(t *testing.T) { readAtDeposedLeader(t, 1500*time.Millisecond) })
	t.Run("frozen", func(t *testing.T) { readAtDeposedLeader(t, 4*time.Second) })
}

const (
	deposedReads = 60 // of each kind, one in every deposedStep
	deposedStep  = 100 * time.Millisecond
)

// coldReads are the reads that the leader may answer alone. Each returns the length of the file "f"
// in a directory.
var coldReads = []struct {
	name string
	read func(ctx context.Context, t client.Inodes, dir, file dfs.InodeID) (int64, error)
}{
	{"lookup", func(ctx context.Context, t client.Inodes, dir, _ dfs.InodeID) (int64, error) {
		a, err := t.Lookup(ctx, client.Caller{}, dir, []byte("f"))
		return a.Size, err
	}},
	{"listing", func(ctx context.Context, t client.Inodes, dir, _ dfs.InodeID) (int64, error) {
		page, err := t.ReadDir(ctx, client.Caller{}, dir, nil, 10)
		if err != nil {
			return 0, err
		}
		return page.Entries[0].Attr.Size, nil
	}},
	{"inline read", func(ctx context.Context, t client.Inodes, _, file dfs.InodeID) (int64, error) {
		if _, err := t.GetAttr(ctx, file); err != nil { // for a lease, under which the open is local
			return 0, err
		}
		data, err := readInode(ctx, t, client.Caller{}, file, 10)
		return int64(len(data)), err
	}},
}

// readInode reads the start of a file.
func readInode(ctx context.Context, t client.Inodes, who client.Caller, file dfs.InodeID, limit int) ([]byte, error) {
	f, _, err := t.OpenFile(ctx, who, file, true, false)
	if err != nil {
		return nil, err
	}
	data := make([]byte, limit)
	n, err := f.ReadAt(data, 0)
	if errors.Is(err, io.EOF) {
		err = nil
	}
	return data[:n], errors.Join(err, f.Close())
}

func readAtDeposedLeader(t *testing.T, frozen time.Duration) {
	cfg := Config{MasterCount: 3}
	cfg.Master = func(c *master.Config) {
		if c.Listen == MasterHost+":7400" {
			c.Heartbeat = 10 * time.Second
		}
	}
	cfg.Client = func(c *client.Config) {
		patientClient(c)
		c.Suspended = clockAtRate(slowestClock)
	}
	inMemory(t, cfg, func(ctx context.Context, t *testing.T, cl *Cluster) {
		must := func(err error) {
			t.Helper()
			if err != nil {
				t.Fatal(err)
			}
		}
		writer, writerHost, err := cl.clientAndHost(ctx, "writer")
		must(err)
		defer writer.Close()
		var dirs, files [deposedReads]dfs.InodeID
		var change client.Batch
		for i := range dirs {
			dir, err := writer.Inodes().Make(ctx, client.Caller{}, dfs.RootInode, fmt.Append(nil, i), client.NewNode{Mode: 0o040755})
			must(err)
			path := fmt.Sprint("/", i, "/f")
			must(writer.WriteFile(ctx, path, []byte("old"), 0o644))
			file, err := writer.Inodes().Lookup(ctx, client.Caller{}, dir.Inode, []byte("f"))
			must(err)
			dirs[i], files[i] = dir.Inode, file.Inode
			change.WriteFile(path, []byte("newer"), 0o644)
		}
		away := []string{masterHost(1), masterHost(2)}
		stay := []string{MasterHost}
		readers := make([]client.Inodes, len(coldReads))
		for i := range readers {
			c, host, err := cl.clientAndHost(ctx, fmt.Sprint("cacher-", i))
			must(err)
			defer c.Close()
			readers[i], stay = c.Inodes(), append(stay, host)
			_, err = readers[i].GetAttr(ctx, dfs.RootInode)
			must(err)
		}
		time.Sleep(time.Second + time.Millisecond) // Their trust has just been renewed.
		if cl.leader() != 0 {
			t.Fatal("the first master does not lead")
		}
		eachLink := func(do func(a, b string)) {
			for _, a := range stay {
				for _, b := range append(away, writerHost) {
					do(a, b)
				}
			}
		}
		eachLink(cl.Net.Cut)
		if frozen > 0 {
			cl.Net.Pause(MasterHost)
			time.AfterFunc(frozen, func() { cl.Net.Resume(MasterHost) })
		}
		var wg sync.WaitGroup
		var changed atomic.Bool
		var answered, late atomic.Int64
		wg.Go(func() {
			if err := writer.Commit(ctx, &change); err != nil {
				t.Error(err)
			}
			changed.Store(true)
		})
		for i := range deposedReads {
			for k, kind := range coldReads {
				wg.Go(func() {
					after := changed.Load()
					if after {
						late.Add(1)
					}
					n, err := kind.read(ctx, readers[k], dirs[i], files[i])
					if answered.Add(1); err != nil || after && n != int64(len("newer")) {
						t.Errorf("%s after %v: %d bytes, %v; the change had returned: %v", kind.name, time.Duration(i)*deposedStep, n, err, after)
					}
				})
			}
			time.Sleep(deposedStep)
		}
		if frozen == 0 && answered.Load() == 0 || late.Load() == 0 {
			t.Errorf("the deposed leader has answered %d reads, and %d began after the change", answered.Load(), late.Load())
		}
		eachLink(cl.Net.Heal)
		wg.Wait()
	})
}
