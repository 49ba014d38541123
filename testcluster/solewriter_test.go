package testcluster

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"sync"
	"testing"
	"time"

	"dfs/client"
	"dfs/fusefs"
	"dfs/internal/dfs"
	"dfs/internal/dfserr"
	"dfs/internal/suite"
)

// Sole writers: docs/design/caching.md.

// openIn opens the file for reading and writing in one of the clients.
func (w *cached) openIn(in client.Inodes) *client.File {
	w.t.Helper()
	f, _, err := in.OpenFile(w.ctx, nobody, w.file, true, true)
	w.must(err)
	return f
}

func (w *cached) writeAt(f *client.File, off int64, n int) {
	w.t.Helper()
	_, err := f.WriteAt(make([]byte, n), off)
	w.must(err)
}

// wantLength checks the length that client a sees, and how many attribute calls that took.
func (w *cached) wantLength(want, calls int64) {
	w.t.Helper()
	before := w.calls.Load()
	a, shared, err := w.a.GetAttrShared(w.ctx, w.file)
	w.must(err)
	if got := w.calls.Load() - before; a.Size != want || got != calls || shared {
		w.t.Fatalf("length %d by %d calls, shared %v; want %d by %d calls", a.Size, got, shared, want, calls)
	}
}

// agree checks that both clients see the same attributes.
func (w *cached) agree() client.Attr {
	w.t.Helper()
	truth, err := w.b.GetAttr(w.ctx, w.file)
	w.must(err)
	got, err := w.a.GetAttr(w.ctx, w.file)
	w.must(err)
	if got.Size != truth.Size || got.Mtime != truth.Mtime || got.Mode != truth.Mode {
		w.t.Fatalf("client a sees %+v, client b %+v", got, truth)
	}
	return got
}

// The sole writer of a file knows its length without asking the master, whatever it does to the
// file.
func TestSoleWriter(t *testing.T) {
	withCaches(t, func(w *cached) {
		f := w.openIn(w.a)
		w.writeAt(f, 0, dfs.MiB)
		lease := w.a.Lease(w.file)
		w.wantLength(dfs.MiB, 0)
		w.writeAt(f, 100, 50)
		w.wantLength(dfs.MiB, 0)
		w.writeAt(f, 2*dfs.MiB, 10)
		w.wantLength(2*dfs.MiB+10, 0)
		off, err := f.Append(w.ctx, make([]byte, 5))
		w.must(err)
		w.wantLength(off+5, 0)
		_, err = w.a.Truncate(w.ctx, nobody, w.file, 3000, true)
		w.must(err)
		w.wantLength(3000, 0)
		w.writeAt(f, 2000, 2000)
		w.wantLength(4000, 0)
		w.must(f.Zero(w.ctx, 0, 100))
		w.wantLength(4000, 0)
		w.must(f.LowLevel().Record(w.ctx, time.Now))
		w.wantLength(4000, 0)
		mode := uint32(0o640)
		_, err = w.a.SetAttr(w.ctx, nobody, w.file, client.AttrChange{Mode: &mode})
		w.must(err)
		w.wantLength(4000, 0)
		w.writeAt(f, 66*dfs.MiB, 1) // another chunk
		w.wantLength(66*dfs.MiB+1, 0)
		before := w.all.Load()
		for _, name := range []string{"security.capability", "security.selinux"} { // before a write, and by ls
			if _, err := w.a.GetXattr(w.ctx, nobody, w.file, name); !errors.Is(err, dfserr.ErrNoAttr) || w.all.Load() != before {
				t.Fatalf("%s: %v, %d calls", name, err, w.all.Load()-before)
			}
		}
		if names, err := w.a.ListXattr(w.ctx, nobody, w.file); len(names) > 0 || err != nil || w.all.Load() != before {
			t.Fatalf("attributes %q, %v, %d calls", names, err, w.all.Load()-before)
		}
		w.must(f.LowLevel().Record(w.ctx, time.Now))
		w.must(f.Close())
		time.Sleep(10 * time.Second) // the tail is finalized meanwhile
		w.wantLength(66*dfs.MiB+1, 0)
		f = w.openIn(w.a)
		w.writeAt(f, 66*dfs.MiB, 100)
		w.wantLength(66*dfs.MiB+100, 0)
		if w.a.Lease(w.file) != lease || lease == 0 {
			t.Error("the lease counts as lost: what the kernel has cached would be dropped")
		}
		if got := w.agree(); got.Size != 66*dfs.MiB+100 {
			t.Errorf("length %d", got.Size)
		}
		w.must(f.Close())
	})
}

// The length that a mount records when a descriptor is closed finalizes the tail, so the master has
// nothing left to do. Further writes reopen the tail, and closing the File then finalizes it.
func TestRecordFinalizesTail(t *testing.T) {
	for _, more := range []bool{false, true} {
		t.Run(fmt.Sprintf("written after that %v", more), func(t *testing.T) {
			withCaches(t, func(w *cached) {
				f, want := w.openIn(w.a), int64(100_000)
				w.writeAt(f, 0, 100_000)
				w.must(f.LowLevel().Record(w.ctx, time.Now))
				if more {
					want = 130_000
					w.writeAt(f, 100_000, 20_000)
					w.must(f.LowLevel().Record(w.ctx, time.Now))
					w.writeAt(f, 120_000, 10_000)
				}
				w.must(f.Close())
				before, err := w.b.GetAttr(w.ctx, w.file)
				w.must(err)
				time.Sleep(10 * time.Second)
				after, err := w.b.GetAttr(w.ctx, w.file)
				w.must(err)
				if after.Version != before.Version || after.Size != want {
					t.Errorf("%d bytes at version %d, want %d at %d: the master has settled the tail", after.Size, after.Version, want, before.Version)
				}
			})
		})
	}
}

// A File no longer knows its highest written offset after another client has truncated that chunk.
// The next close must then not finalize the tail.
func TestTruncationUnderAWriter(t *testing.T) {
	for _, size := range []int64{0, 64 * dfs.MiB} {
		t.Run(fmt.Sprint("to ", size), func(t *testing.T) {
			withCaches(t, func(w *cached) {
				f := w.openIn(w.a)
				w.writeAt(f, size, 300_000)
				_, err := w.a.Truncate(w.ctx, nobody, w.file, size, true)
				w.must(err)
				w.writeAt(f, size+270_000, 10_000)
				w.must(f.LowLevel().Record(w.ctx, time.Now))
				w.must(f.Close())
				g := w.openIn(w.a)
				w.writeAt(g, size+100, 10)
				w.must(g.LowLevel().Record(w.ctx, time.Now))
				w.must(g.Close())
				if got := w.agree().Size; got != size+280_000 {
					t.Errorf("length %d, want %d", got, size+280_000)
				}
			})
		})
	}
}

// If a File was closed without reporting its written length, the master must also finalize the tail
// itself.
func TestCloseWithoutMaster(t *testing.T) {
	withCaches(t, func(w *cached) {
		f := w.openIn(w.a)
		w.writeAt(f, 0, 300_000)
		w.cl.Net.Cut(MasterHost, w.hostA)
		ctx, cancel := context.WithTimeout(w.ctx, 2*time.Second)
		defer cancel()
		if err := f.WithContext(ctx).Close(); err == nil {
			t.Error("a close that the master does not hear of succeeds")
		}
		w.cl.Net.Heal(MasterHost, w.hostA)
		g := w.openIn(w.a)
		w.writeAt(g, 100, 10)
		time.Sleep(5 * time.Second) // the master hears that the other handle is closed
		w.must(g.Close())
		if got := w.agree().Size; got != 300_000 {
			t.Errorf("length %d, want 300,000", got)
		}
	})
}

// Finalizing the tail does not discard a concurrent write through the same File.
func TestWriteWhileFinalizing(t *testing.T) {
	withCaches(t, func(w *cached) {
		f := w.openIn(w.a)
		var wg sync.WaitGroup
		const pieces, size = 200, 5000
		for i := range int64(4) {
			wg.Go(func() {
				for n := i; n < pieces; n += 4 {
					if _, err := f.LowLevel().WriteBackAt(bytes.Repeat([]byte{byte(n + 1)}, size), n*size); err != nil {
						t.Errorf("write %d: %v", n, err)
					}
				}
			})
		}
		wg.Go(func() {
			for range 100 {
				if err := f.LowLevel().Record(w.ctx, time.Now); err != nil {
					t.Errorf("record: %v", err)
				}
			}
		})
		wg.Wait()
		w.must(f.LowLevel().Record(w.ctx, time.Now))
		w.must(f.Close())
		if got := w.agree(); got.Size != pieces*size {
			t.Fatalf("length %d, want %d", got.Size, pieces*size)
		}
		g := w.openIn(w.b)
		defer g.Close()
		got := make([]byte, pieces*size)
		_, err := g.ReadAt(got, 0)
		w.must(err)
		for i, b := range got {
			if b != byte(i/size+1) {
				t.Fatalf("byte %d is %d, want %d", i, b, byte(i/size+1))
			}
		}
	})
}

// Finalizing the tail includes a write that was acknowledged together with the one that a close
// waited for, and later writes. The client may see the two acknowledgements in either order.
func TestFinalizingWaitsForWrites(t *testing.T) {
	suite.Long(t)
	withCaches(t, func(w *cached) {
		for range 150 {
			f := w.openDelegated()
			w.writeAt(f, 0, 10)
			w.withholdAcks()
			w.fill(f, '1', 100_000, 5000)
			var wg sync.WaitGroup
			wg.Go(func() {
				if err := f.LowLevel().Record(w.ctx, time.Now); err != nil {
					t.Errorf("record: %v", err)
				}
			})
			time.Sleep(time.Millisecond)
			w.fill(f, '1', 105_000, 5000)
			w.heal()
			wg.Wait()
			w.must(f.LowLevel().Flush(w.ctx))
			w.wantSize(w.b, 110_000)
			w.writeAt(f, 110_000, 5000)
			w.must(f.Sync(w.ctx))
			w.wantSize(w.b, 115_000)
			w.must(f.Close())
			_, err := w.a.Truncate(w.ctx, nobody, w.file, 0, false)
			w.must(err)
		}
	})
}

// As soon as another client has the file open for writing it is not cached any more, and its writes
// show at once.
func TestSoleWriterEnds(t *testing.T) {
	withCaches(t, func(w *cached) {
		f := w.openIn(w.a)
		w.writeAt(f, 0, 100_000)
		w.wantLength(100_000, 0)
		g := w.openIn(w.b)
		for i := int64(1); i < 5; i++ {
			w.writeAt(g, 100_000*i, 100_000)
			if w.agree().Size != 100_000*(i+1) {
				t.Fatal("a write that has returned does not show")
			}
		}
		mode := uint32(0o611)
		_, err := w.b.SetAttr(w.ctx, nobody, w.file, client.AttrChange{Mode: &mode})
		w.must(err)
		w.agree()
		w.must(g.Close())
		time.Sleep(time.Second)
		_, shared, err := w.a.GetAttrShared(w.ctx, w.file)
		w.must(err)
		if shared {
			t.Error("the other writer still counts")
		}
		w.writeAt(f, 900_000, 1)
		w.agree()
		w.must(f.Close())
		time.Sleep(10 * time.Second)
		f = w.openIn(w.a)
		w.writeAt(f, 0, 950_000)
		w.wantLength(950_000, 1)
		w.wantLength(950_000, 0)
		w.must(f.Close())
	})
}

// A client whose session has ended keeps writing through its old handle. The client that has since
// become the sole writer sees those writes.
func TestSoleWriterAndGhost(t *testing.T) {
	withCaches(t, func(w *cached) {
		ghost, err := w.cl.Client(w.ctx, "ghost")
		w.must(err)
		g := w.openIn(ghost.Inodes())
		w.writeAt(g, 0, 100_000)
		host := ClientHost(2)
		w.cl.Net.Pause(host)
		time.Sleep(60 * time.Second) // its session ends, and the tail is finalized
		f := w.openIn(w.a)
		w.writeAt(f, 0, 100_001)
		w.wantLength(100_001, 1)
		w.wantLength(100_001, 0)
		w.cl.Net.Resume(host)
		for i := int64(1); i < 4; i++ {
			w.writeAt(g, 100_000*i, 100_000)
			a, err := w.a.GetAttr(w.ctx, w.file)
			w.must(err)
			if a.Size != 100_000*(i+1) {
				t.Fatalf("length %d after the ghost has written %d", a.Size, 100_000*(i+1))
			}
		}
		w.agree()
		w.must(f.Close())
		w.must(g.Close())
		w.must(ghost.Close())
	})
}

// A client that has permanently lost the masters but still reaches the chunkservers can change
// nothing once its file is finalized, even in a chunk that was idle by then.
func TestGhostWritesToTheMiddle(t *testing.T) {
	withCaches(t, func(w *cached) {
		ghost, err := w.cl.Client(w.ctx, "ghost")
		w.must(err)
		g := w.openIn(ghost.Inodes())
		w.writeAt(g, 0, 10)
		time.Sleep(40 * time.Second) // the lease on the first chunk is given back
		w.writeAt(g, 66*dfs.MiB, 10)
		w.cl.Net.Cut(MasterHost, ClientHost(2))
		time.Sleep(60 * time.Second) // its session ends, and the tail is finalized
		w.wantLength(66*dfs.MiB+10, 1)
		lease := w.a.Lease(w.file)
		ctx, cancel := context.WithTimeout(w.ctx, 10*time.Second)
		defer cancel()
		if _, err := g.WithContext(ctx).WriteAt([]byte("late"), 0); err == nil {
			t.Error("a late write was acknowledged")
		}
		w.wantBytes(w.b, 0, 0, 10)
		if w.a.Lease(w.file) != lease || lease == 0 {
			t.Error("the script is wrong: client a does not rely on what it has cached")
		}
		w.cl.Net.Heal(MasterHost, ClientHost(2))
		_ = g.Close() // with the write's error, or without
		w.must(ghost.Close())
	})
}

// A write with an unknown outcome may take effect later. Until it no longer can, the client asks
// the master for the length.
func TestSoleWriterAbandonsWrite(t *testing.T) {
	withCaches(t, func(w *cached) {
		f := w.openIn(w.a)
		w.writeAt(f, 0, 100_000)
		w.wantLength(100_000, 0)
		for i := range w.cl.Chunkservers() {
			w.cl.Net.CutOneWay(ChunkserverHost(i), w.hostA) // the write arrives, its acknowledgement does not
		}
		ctx, cancel := context.WithTimeout(w.ctx, time.Second)
		defer cancel()
		if _, err := f.WithContext(ctx).WriteAt(make([]byte, 100_000), 100_000); err == nil {
			t.Fatal("the write has succeeded without an acknowledgement")
		}
		for range 200 {
			if got := w.agree(); got.Size != 100_000 && got.Size != 200_000 {
				t.Fatalf("length %d", got.Size)
			}
			time.Sleep(100 * time.Millisecond)
		}
		for i := range w.cl.Chunkservers() {
			w.cl.Net.Heal(ChunkserverHost(i), w.hostA)
		}
		for range 200 {
			w.agree()
			time.Sleep(100 * time.Millisecond)
		}
		_ = f.Close() // with the write's error, or without
		time.Sleep(20 * time.Second)
		w.agree() // the tail is finalized, so no late write can take effect
		f = w.openIn(w.a)
		w.writeAt(f, 0, 300_000)
		w.agree()
		w.wantLength(300_000, 0)
		w.must(f.Close())
	})
}

// A new leader does not know which sessions have written, so it grants no cache lease on the file
// until the tail is finalized.
func TestSoleWriterAndNewMaster(t *testing.T) {
	withCaches(t, func(w *cached) {
		f := w.openIn(w.a)
		w.writeAt(f, 0, 100_000)
		w.wantLength(100_000, 0)
		w.must(w.cl.KillMaster(w.ctx))
		w.must(w.cl.StartMaster(w.ctx))
		time.Sleep(time.Second) // writes continue at once; the cache is trusted again once the master is found
		w.writeAt(f, 0, 100_001)
		w.wantLength(100_001, 1)
		w.wantLength(100_001, 1)
		w.must(f.Close())
		time.Sleep(20 * time.Second)
		f = w.openIn(w.a)
		w.writeAt(f, 0, 100_002)
		w.wantLength(100_002, 1)
		w.wantLength(100_002, 0)
		w.must(f.Close())
	})
}

// fsync on a mount asks the master once what others have written, and again when another may have
// written since.
func TestSyncUnderLease(t *testing.T) {
	withCaches(t, func(w *cached) {
		mounted, err := w.cl.Client(w.ctx, "mounted")
		w.must(err)
		backend := fusefs.SDK(mounted)
		time.Sleep(time.Second) // its cache is trusted by then
		open := func() fusefs.File {
			f, _, err := backend.Open(w.ctx, client.Caller{}, w.file, true, true, false)
			w.must(err)
			_, _, err = backend.GetAttrShared(w.ctx, w.file)
			w.must(err)
			return f
		}
		write := func(f fusefs.File) { w.must(f.WriteAt(w.ctx, make([]byte, 10_000), 0, false)) }
		sync := func(f fusefs.File, want bool) {
			t.Helper()
			before := w.all.Load()
			w.must(f.Sync(w.ctx))
			if got := w.all.Load() != before; got != want {
				t.Fatalf("the master was asked: %v, want %v", got, want)
			}
		}
		f := open()
		write(f)
		_, _, err = backend.GetAttrShared(w.ctx, w.file)
		w.must(err)
		sync(f, true)
		write(f)
		sync(f, false)
		_, err = w.b.Truncate(w.ctx, nobody, w.file, 9000, false)
		w.must(err)
		_, _, err = backend.GetAttrShared(w.ctx, w.file)
		w.must(err)
		sync(f, true) // under another lease
		sync(f, false)
		g := w.openIn(w.b)
		w.writeAt(g, 0, 10_000)
		sync(f, true)
		sync(f, true) // the other may be writing all the time
		w.must(g.Close())
		w.must(f.Close(w.ctx))
		w.must(mounted.Close())
	})
}
