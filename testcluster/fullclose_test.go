package testcluster

import (
	"cmp"
	"encoding/binary"
	"errors"
	"fmt"
	"sync/atomic"
	"testing"
	"time"

	"dfs/chunkserver"
	"dfs/client"
	"dfs/internal/dfs"
	"dfs/internal/dfserr"
	"dfs/internal/suite"
	"dfs/internal/vfs"
	"dfs/internal/vfs/vfstest"
	"dfs/master"
	"dfs/master/intents"
)

// These tests fill disks faster than any estimate of free space can follow. A file whose close
// succeeded must be whole.

// withFillingDisks is withHomeAt on three chunkservers. After setFull(true) their disks refuse
// every write with ENOSPC, although they still report free space.
func withFillingDisks(t *testing.T, masters int, f func(w *homeCluster, setFull func(bool))) {
	withFillingDisksIn(t, Config{MasterCount: masters}, f)
}

// withFillingDisksIn is withFillingDisks with the masters and clients of base.
func withFillingDisksIn(t *testing.T, base Config, f func(w *homeCluster, setFull func(bool))) {
	var full atomic.Bool
	cfg := Config{MasterCount: base.MasterCount, Client: base.Client, Chunkservers: 3, Chunkserver: func(_ int, c *chunkserver.Config) {
		disk := vfstest.NewInject(c.Disks[0].FS)
		disk.SetFaults(func(op vfstest.Op) *vfstest.Fault {
			if full.Load() && op.Kind == vfstest.OpWrite {
				return &vfstest.Fault{Err: vfstest.NoSpace}
			}
			return nil
		})
		c.Disks[0].FS = disk
	}}
	withHomeIn(t, cfg, time.Minute, func(w *homeCluster) { f(w, full.Store) })
}

// TestCloseOnFullDisks: close used to succeed for files of 4 to 64 KiB that no chunkserver had
// stored, and other clients then read them as empty.
func TestCloseOnFullDisks(t *testing.T) {
	suite.Long(t)
	for _, masters := range []int{1, 3} {
		for _, size := range []int{3000, 20_000, 300_000} {
			t.Run(fmt.Sprintf("%d masters, %d bytes", masters, size), func(t *testing.T) {
				withFillingDisks(t, masters, func(w *homeCluster, setFull func(bool)) {
					w.must(w.whole("first", 5000).Close()) // the client learns that there is free space
					setFull(true)
					f, want := w.file(w.home, "f"), pattern(size, 3)
					_, err := f.LowLevel().WriteBackAt(want, 0)
					err = cmp.Or(err, f.LowLevel().Record(w.ctx, time.Now))
					_ = f.Close() // no program sees the error of a mount's RELEASE
					switch {
					case err == nil:
						w.wantFile("f", want)
					case size <= dfs.InlineMax || !errors.Is(err, dfserr.ErrNoSpace):
						w.t.Errorf("write or close fails with %v", err)
					}
				})
			})
		}
	}
}

// TestCloseWhileAnotherHandleGrowsTheFile: a write through a second handle used to take over the
// small write that a close was waiting for. The close then succeeded although those bytes were only
// on their way to a full disk.
func TestCloseWhileAnotherHandleGrowsTheFile(t *testing.T) {
	suite.Long(t)
	for _, masters := range []int{1, 3} {
		t.Run(fmt.Sprint(masters, " masters"), func(t *testing.T) {
			withFillingDisks(t, masters, func(w *homeCluster, setFull func(bool)) {
				w.must(w.whole("first", 5000).Close())
				w.must(w.a.SyncDir(w.ctx, w.home))
				setFull(true)
				closed := make(chan error, 2)
				closeSoon := func(f *client.File) {
					go func() { closed <- f.LowLevel().Record(w.ctx, time.Now) }()
					time.Sleep(100 * time.Microsecond)
				}
				ahead := w.file(w.home, "ahead") // its message keeps the next one waiting
				w.write(ahead, "text")
				closeSoon(ahead)
				f := w.file(w.home, "f")
				w.write(f, "text")
				closeSoon(f)
				_, _ = f.LowLevel().WriteBackAt(pattern(20_000, 3), 4) // it fails now or later
				err := errors.Join(<-closed, <-closed)
				_, _ = f.Close(), ahead.Close()
				setFull(false)
				if err == nil {
					w.wantFile("f", []byte("text"))
				}
			})
		})
	}
}

// TestSmallFileOutgrowsItsInodeOnFullDisks checks that a write which fails with ENOSPC does not
// cost a file the bytes that it had when it was closed. They wait in the chunk's record until a
// chunkserver has space.
func TestSmallFileOutgrowsItsInodeOnFullDisks(t *testing.T) {
	withFillingDisks(t, 1, func(w *homeCluster, setFull func(bool)) {
		f := w.file(w.home, "f")
		w.write(f, "text")
		w.must(f.LowLevel().Record(w.ctx, time.Now))
		setFull(true)
		_, err := f.LowLevel().WriteBackAt(pattern(20_000, 3), 4)
		if err = cmp.Or(err, f.LowLevel().Record(w.ctx, time.Now)); !errors.Is(err, dfserr.ErrNoSpace) {
			w.t.Errorf("write or close fails with %v, want ENOSPC", err)
		}
		_ = f.Close() // it repeats the error
		setFull(false)
		w.wantFile("f", []byte("text"))
	})
}

// TestMasterDiskFillsAfterClose fills the master's disk between the close of a small file and its
// commit. The file must be there once the master has space again, whatever the client does next.
func TestMasterDiskFillsAfterClose(t *testing.T) {
	suite.Long(t)
	const tib = 1 << 40
	for _, fullFor := range []time.Duration{20 * time.Millisecond, 2 * time.Second, 2 * time.Minute} {
		t.Run(fullFor.String(), func(t *testing.T) {
			var used atomic.Int64
			cfg := Config{Master: func(c *master.Config) {
				c.DiskUsage = func() (int64, int64, error) { return tib, tib - used.Load(), nil }
			}}
			withHomeIn(t, cfg, time.Minute, func(w *homeCluster) {
				var closed []string
				create := func(name string) {
					f, _, err := w.a.CreateFile(w.ctx, nobody, w.home, []byte(name), 0o644, true, false)
					if err != nil {
						return
					}
					_, err = f.LowLevel().WriteBackAt([]byte(name), 0)
					if cmp.Or(err, f.LowLevel().Record(w.ctx, time.Now)) == nil {
						closed = append(closed, name)
					}
					_ = f.Close() // no program sees the error of a mount's RELEASE
				}
				create("before")
				used.Store(tib)
				for i, until := 0, time.Now().Add(fullFor); time.Now().Before(until); i++ {
					create(fmt.Sprint("during", i))
					time.Sleep(time.Duration(1+i) * time.Millisecond)
				}
				used.Store(0)
				for i := range 100 {
					create(fmt.Sprint("after", i))
					time.Sleep(20 * time.Millisecond)
				}
				for _, name := range closed {
					w.wantFile(name, []byte(name))
				}
			})
		})
	}
}

// The master still applies the file data that a master of an earlier release has stored as intents.
func TestFileDataInIntentsOfEarlierReleases(t *testing.T) {
	withHome(t, time.Minute, func(w *homeCluster) {
		f, other, want := w.file(w.home, "f"), w.file(w.home, "other"), pattern(20_000, 3)
		w.write(other, "text")
		w.must(other.LowLevel().Record(w.ctx, time.Now)) // leaves the creation of both files as an intent
		w.cl.Net.Pause(w.hostA)
		defer w.cl.Net.Resume(w.hostA)
		disk, err := vfs.OS(w.cl.masterDir(0))
		w.must(err)
		defer disk.Close()
		stored, err := vfs.ReadFile(disk, "intents", dfs.MiB)
		w.must(err)
		session := binary.LittleEndian.Uint64(stored[8:])

		w.must(w.cl.KillMaster(w.ctx))
		log, err := intents.Open(disk, "intents")
		w.must(err)
		w.must(log.Add(nil, intents.Intent{Session: dfs.SessionID(session), Inode: f.Inode(), Data: want}))
		w.must(log.Shutdown())
		w.must(w.cl.StartMaster(w.ctx))
		w.wantFile("f", want)
	})
}
