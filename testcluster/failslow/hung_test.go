package failslow

import (
	"bytes"
	"errors"
	"fmt"
	"sync"
	"testing"
	"time"

	"dfs/client"
	"dfs/internal/dfs"
	"dfs/internal/suite"
	"dfs/internal/vfs/vfstest"
)

// openLogs are files that get synced appends.
type openLogs struct {
	c       *cluster
	files   []*client.File
	written []byte // to each
}

func (c *cluster) openLogs(n int) *openLogs {
	l := &openLogs{c: c}
	for i := range n {
		f, err := c.admin.Create(c.ctx, fmt.Sprint("/open-", i), 0o644)
		check(c.t, err)
		l.files = append(l.files, f)
	}
	l.append(100 * dfs.KiB)
	return l
}

// append appends to all files at once, and returns the longest wait.
func (l *openLogs) append(size int) time.Duration {
	began, data := time.Now(), randomBytes(size)
	var wg sync.WaitGroup
	for _, f := range l.files {
		wg.Go(func() {
			_, err := f.Write(data)
			if err = errors.Join(err, f.Sync(l.c.ctx)); err != nil {
				l.c.t.Error(err)
			}
		})
	}
	wg.Wait()
	l.written = append(l.written, data...)
	return time.Since(began)
}

func (l *openLogs) appendWithin(limit time.Duration) {
	l.c.t.Helper()
	took := l.append(4 * dfs.KiB)
	l.c.t.Attr("wait", fmt.Sprint(took.Seconds())) // for bench/report
	if l.c.t.Logf("the longest wait is %v", took); took > limit {
		l.c.t.Errorf("want at most %v", limit)
	}
}

// verify reads the files, and returns the versions of their chunks.
func (l *openLogs) verify() (versions string) {
	cl, _ := l.c.dial()
	for i := range l.files {
		path := fmt.Sprint("/open-", i)
		if got, err := cl.ReadFile(l.c.ctx, path); err != nil || !bytes.Equal(got, l.written) {
			l.c.t.Errorf("%s has %d bytes of %d, or wrong ones: %v", path, len(got), len(l.written), err)
		}
		chunks, err := cl.Admin().Chunks(l.c.ctx, path)
		check(l.c.t, err)
		versions += fmt.Sprint(chunks[0].Version, " ")
	}
	return versions
}

func TestAppendsLeaveHungDisk(t *testing.T) {
	syncs, frozen := []vfstest.OpKind{vfstest.OpSync}, []vfstest.OpKind{vfstest.OpWrite}
	all := []vfstest.OpKind{vfstest.OpOpen, vfstest.OpRead, vfstest.OpWrite, vfstest.OpSync}
	for name, tc := range map[string]struct {
		hardware
		hangs    []vfstest.OpKind
		culprits int
		idle     time.Duration
	}{
		"syncs":                 {hardware{}, syncs, 1, 0},
		"frozen":                {hardware{}, frozen, 1, 0},
		"first use":             {hardware{servers: 4}, all, 1, 100 * time.Second},
		"three servers, syncs":  {hardware{servers: 3}, syncs, 1, 0},
		"three servers, frozen": {hardware{servers: 3}, frozen, 1, 0},
		"one of two disks":      {hardware{servers: 3, disks: 2}, all, 1, 0},
		"two culprits":          {hardware{}, syncs, 2, 0},
	} {
		t.Run(name, func(t *testing.T) {
			run(t, tc.hardware, func(c *cluster) {
				logs := c.openLogs(12)
				time.Sleep(tc.idle)
				for i := range tc.culprits {
					c.disks[i][0].Hang(tc.hangs...)
				}
				logs.appendWithin(15 * time.Second)
				logs.appendWithin(15 * time.Second) // with two culprits, this one waits for copies
				logs.appendWithin(2 * time.Second)
				for i := range 6 {
					began := time.Now()
					f, err := c.admin.Create(c.ctx, fmt.Sprint("/new-", i), 0o644)
					check(c.t, err)
					_, err = f.Write(logs.written)
					if err = errors.Join(err, f.Sync(c.ctx), f.Close()); err != nil || time.Since(began) > time.Second {
						t.Errorf("new file: %v after %v", err, time.Since(began))
					}
				}
				logs.verify()
			})
		})
	}
}

func TestHangsComeAndGo(t *testing.T) {
	run(t, hardware{servers: 3}, func(c *cluster) {
		logs := c.openLogs(6)
		for i, kind := range []vfstest.OpKind{vfstest.OpSync, vfstest.OpWrite, vfstest.OpSync} {
			c.disks[i/2][0].Hang(kind)
			logs.appendWithin(15 * time.Second)
			c.disks[i/2][0].Resume()
			time.Sleep(30 * time.Second)
			logs.appendWithin(2 * time.Second)
		}
		logs.verify()
	})
}

func TestBusyDisksAreNotHung(t *testing.T) {
	for name, strain := range map[string]func(i int, d *vfstest.HardDisk){
		"evenly overloaded":   func(_ int, d *vfstest.HardDisk) { d.TakeTime(100) },
		"SSDs and hard disks": func(i int, d *vfstest.HardDisk) { d.TakeTime(i % 2 * 100) },
		"all pause": func(i int, d *vfstest.HardDisk) {
			d.Hang(vfstest.OpWrite, vfstest.OpSync)
			time.AfterFunc(25*time.Second+time.Duration(i)*time.Second/2, d.Resume)
		},
		"short hangs": func(i int, d *vfstest.HardDisk) {
			if i == 0 {
				d.Hang(vfstest.OpSync)
				time.AfterFunc(6*time.Second, d.Resume)
			}
		},
	} {
		t.Run(name, func(t *testing.T) {
			run(t, hardware{servers: 4}, func(c *cluster) {
				logs := c.openLogs(20)
				before := logs.verify()
				for range 2 {
					for i, disks := range c.disks {
						strain(i, disks[0])
					}
					t.Logf("the longest wait is %v", logs.append(16*dfs.KiB))
				}
				if after := logs.verify(); after != before {
					t.Errorf("the versions went from %s to %s", before, after)
				}
			})
		})
	}
}

func TestNewFilesLeaveFrozenDisk(t *testing.T) {
	suite.Later(t)
	run(t, hardware{linkRate: 10e6 / 8}, func(c *cluster) {
		c.start(2, c.newFiles(dfs.MiB/2)).keeps(0.5, func() { c.disks[0][0].Hang(vfstest.OpWrite) })
	})
}
