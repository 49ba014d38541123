package testcluster

import (
	"context"
	"errors"
	"fmt"
	"os"
	"slices"
	"sync/atomic"
	"testing"
	"time"

	"dfs/chunkserver"
	"dfs/client"
	"dfs/internal/suite"
	"dfs/internal/vfs"
	"dfs/internal/vfs/vfstest"
)

// slowDisk is a disk that adds latency to each file operation.
type slowDisk struct {
	vfs.FS
	takes atomic.Int64
}

type slowDiskFile struct {
	vfs.File
	d *slowDisk
}

func (d *slowDisk) wait() {
	if n := d.takes.Load(); n > 0 {
		time.Sleep(time.Duration(n))
	}
}

func (d *slowDisk) OpenFile(name string, flag int, perm os.FileMode) (vfs.File, error) {
	d.wait()
	f, err := d.FS.OpenFile(name, flag, perm)
	if err != nil {
		return nil, err
	}
	return &slowDiskFile{f, d}, nil
}

func (d *slowDisk) SyncAll() error { d.wait(); return d.FS.SyncAll() }

func (f *slowDiskFile) ReadAt(p []byte, off int64) (int, error) {
	f.d.wait()
	return f.File.ReadAt(p, off)
}

func (f *slowDiskFile) WriteAt(p []byte, off int64) (int, error) {
	f.d.wait()
	return f.File.WriteAt(p, off)
}

func (f *slowDiskFile) WriteVAt(b [][]byte, off int64) (int, error) {
	f.d.wait()
	return f.File.WriteVAt(b, off)
}

func (f *slowDiskFile) Sync() error { f.d.wait(); return f.File.Sync() }

// TestSlowDisk: a failing disk completes every operation, but slowly. After a minute no new file
// waits for it, and the report lists it until it is fast again.
func TestSlowDisk(t *testing.T) {
	suite.Long(t)
	for _, takes := range []time.Duration{2 * time.Second, 20 * time.Second, 3 * time.Minute} {
		t.Run(takes.String(), func(t *testing.T) {
			bad := &slowDisk{FS: vfstest.NewMem()}
			cfg := Config{Chunkservers: 5, Chunkserver: func(i int, c *chunkserver.Config) {
				if i == 0 {
					c.Disks[0].FS = bad
				}
			}}
			forWeeks(t, cfg, func(ctx context.Context, t *testing.T, cl *Cluster) {
				c := cl.dial(ctx, t)
				// make makes new files, and returns how many of them have taken long.
				make := func(name string) (slow int) {
					for i := range 12 {
						began := time.Now()
						f, err := c.Create(ctx, fmt.Sprint("/", name, i), 0o644)
						check(t, err)
						_, err = f.Write(pattern(100_000, 1))
						check(t, errors.Join(err, f.Sync(ctx), f.Close()))
						if time.Since(began) > time.Second {
							slow++
						}
					}
					return slow
				}
				// report returns the slow disks, and how many replicas the server has.
				report := func() ([]client.SlowDisk, int64) {
					r, err := c.Admin().ClusterReport(ctx)
					check(t, err)
					at := slices.IndexFunc(r.Servers, func(s client.ServerReport) bool { return s.Addr == ChunkserverHost(0)+":7410" })
					return r.SlowDisks, r.Servers[at].Chunks
				}
				make("before")
				time.Sleep(time.Minute)
				bad.takes.Store(int64(takes))
				time.Sleep(time.Minute)
				if slow := make("while"); slow > 0 {
					t.Errorf("a minute after a disk has become slow %d of 12 new files wait for it", slow)
				}
				if slow, _ := report(); len(slow) != 1 || slow[0].Takes < min(takes, 10*time.Second) {
					t.Errorf("the report names as slow: %+v", slow)
				}
				bad.takes.Store(0)
				time.Sleep(takes + 2*time.Minute)
				_, had := report()
				make("after")
				time.Sleep(5 * time.Second)
				if slow, has := report(); len(slow) > 0 || has <= had {
					t.Errorf("the disk is fast again, the report names %+v, and it had %d replicas and has %d", slow, had, has)
				}
			})
		})
	}
}
