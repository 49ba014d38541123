package testcluster

import (
	"fmt"
	"testing"
	"time"

	"dfs/client"
	"dfs/internal/dfs"
	"dfs/internal/rpc"
	"dfs/internal/suite"
)

// TestClosedFilesOutliveTheClient partitions a client right after a close returns, before the file
// is committed. Whatever happens next, other clients find the closed file.
func TestClosedFilesOutliveTheClient(t *testing.T) {
	suite.Long(t)
	for what, then := range map[string]func(w *homeCluster){
		"another looks at once":                     func(*homeCluster) {},
		"its session ends":                          func(*homeCluster) { time.Sleep(2 * time.Minute) },
		"the master restarts":                       func(w *homeCluster) { w.restartMaster() },
		"the master restarts, and its session ends": func(w *homeCluster) { w.restartMaster(); time.Sleep(2 * time.Minute) },
		"the master restarts later": func(w *homeCluster) {
			time.Sleep(time.Second)
			w.restartMaster()
		},
	} {
		t.Run(what, func(t *testing.T) {
			withHome(t, 10*time.Second, func(w *homeCluster) {
				old := w.file(w.home, "old")
				w.write(old, "old!")
				w.must(old.LowLevel().Record(w.ctx, time.Now))
				w.must(w.a.SyncDir(w.ctx, w.home))
				var made []*client.File
				var took time.Duration // by a close
				for i := range 3 {     // while the first are on their way
					f := w.file(w.home, fmt.Sprint(i))
					w.write(f, "new!")
					begun := time.Now()
					w.must(f.LowLevel().Record(w.ctx, time.Now))
					took = time.Since(begun)
					made = append(made, f)
				}
				w.must(w.a.Remove(w.ctx, nobody, w.home, []byte("0"), false))
				w.must(w.a.Rename(w.ctx, nobody, w.home, []byte("1"), w.home, []byte("moved")))
				w.write(old, "new!")
				w.must(old.LowLevel().Record(w.ctx, time.Now))
				inner := w.mkdir(w.a, w.mkdir(w.a, w.home, "outer"), "inner")
				deep := w.file(inner, "deep")
				w.write(deep, "new!")
				begun := time.Now()
				w.must(deep.LowLevel().Record(w.ctx, time.Now))
				if d := time.Since(begun); d > took {
					t.Errorf("closing a file in new directories takes %v, in an old one %v", d, took)
				}
				whole := w.whole("whole", 20_000)
				w.must(whole.LowLevel().Record(w.ctx, time.Now))
				w.cl.Net.Pause(w.hostA)
				then(w)
				w.wantFile("whole1", pattern(20_000, 3))
				for name, f := range map[string]*client.File{"old": old, "moved": made[1], "2": made[2]} {
					a, err := w.b.Lookup(w.ctx, nobody, w.home, []byte(name))
					w.must(err)
					if a.Inode != f.Inode() || a.Size != 4 {
						t.Errorf("%s: %+v", name, a)
					}
					if got := w.read(w.b, a.Inode); got != "new!" {
						t.Errorf("%s holds %q", name, got)
					}
				}
				at := w.home
				for _, name := range []string{"outer", "inner", "deep"} {
					a, err := w.b.Lookup(w.ctx, nobody, at, []byte(name))
					w.must(err)
					at = a.Inode
				}
				if got := w.read(w.b, at); at != deep.Inode() || got != "new!" {
					t.Errorf("in new directories file %d holds %q", at, got)
				}
				if _, err := w.b.Lookup(w.ctx, nobody, w.home, []byte("0")); err == nil {
					t.Error("a file is there that was removed")
				}
				w.cl.Net.Resume(w.hostA)
			})
		})
	}
}

// TestClosedFilesOutliveClientAndLeader: the leader of three masters dies together with the client,
// right after a close has returned. The other masters lack nothing.
func TestClosedFilesOutliveClientAndLeader(t *testing.T) {
	suite.Long(t)
	for _, size := range []int{1, 4 * dfs.KiB, 20_000, dfs.MiB} {
		t.Run(fmt.Sprint(size), func(t *testing.T) {
			withHomeAt(t, 3, time.Minute, func(w *homeCluster) {
				w.mkdir(w.a, w.home, "directory")
				f := w.file(w.home, "file")
				_, err := f.LowLevel().WriteBackAt(pattern(size, 3), 0)
				w.must(err)
				w.must(f.LowLevel().Record(w.ctx, time.Now))
				w.cl.killMaster(w.cl.leader())
				w.cl.Net.Pause(w.hostA)
				w.wantFile("file", pattern(size, 3))
				_, err = w.b.Lookup(w.ctx, nobody, w.home, []byte("directory"))
				w.must(err)
				w.cl.Net.Resume(w.hostA)
			})
		})
	}
}

func (w *homeCluster) restartMaster() {
	w.t.Helper()
	w.must(w.cl.KillMaster(w.ctx))
	w.must(w.cl.StartMaster(w.ctx))
}

// TestSlowClientSendsCommittedIntents has the master commit the intents of a slow client. The
// client later sends the same changes, and continues normally.
func TestSlowClientSendsCommittedIntents(t *testing.T) {
	withHome(t, 10*time.Second, func(w *homeCluster) {
		f := w.file(w.home, "x")
		w.write(f, "old!")
		w.must(f.LowLevel().Record(w.ctx, time.Now))
		w.must(w.a.Remove(w.ctx, nobody, w.home, []byte("x"), false))
		g := w.file(w.home, "x")
		w.write(g, "new!")
		w.must(g.LowLevel().Record(w.ctx, time.Now))
		w.cl.Net.Cut(MasterHost, w.hostA)
		time.Sleep(time.Second)
		w.cl.Net.Heal(MasterHost, w.hostA)
		w.must(w.a.SyncDir(w.ctx, w.home))
		w.write(g, "more")
		w.must(g.Sync(w.ctx))
		w.must(f.Close())
		w.must(g.Close())
		a, err := w.b.Lookup(w.ctx, nobody, w.home, []byte("x"))
		w.must(err)
		if got := w.read(w.b, a.Inode); a.Inode != g.Inode() || got != "more" {
			t.Errorf("%+v holds %q", a, got)
		}
	})
}

// whole creates a file that is too large to be inline, with one write that is still in flight when
// it returns.
func (w *homeCluster) whole(name string, n int) *client.File {
	w.t.Helper()
	for again := range 2 { // until the client knows that the chunkservers have free space
		f := w.file(w.home, fmt.Sprint(name, again))
		begun := time.Now()
		_, err := f.LowLevel().WriteBackAt(pattern(n, 3), 0)
		w.must(err)
		if again > 0 {
			if took := time.Since(begun); took > 0 {
				w.t.Errorf("a write of %d bytes to a new file takes %v", n, took)
			}
			return f
		}
		w.must(f.Sync(w.ctx))
		w.must(f.Close())
	}
	return nil
}

// TestWholeFileAtAnyMoment ends a client at each moment between the close of a small file and the
// commit of its length.
func TestWholeFileAtAnyMoment(t *testing.T) {
	suite.Long(t)
	suite.Later(t)
	for restarts, step := range map[bool]time.Duration{false: time.Millisecond, true: 2300 * time.Microsecond} {
		t.Run(fmt.Sprintf("the master restarts %v", restarts), func(t *testing.T) {
			for after := time.Duration(0); after < 12*time.Millisecond; after += step {
				withHome(t, 10*time.Second, func(w *homeCluster) {
					w.links(func(cs string) { w.cl.Net.SetDelay(w.hostA, cs, 300*time.Microsecond) })
					f := w.whole("x", 30_000)
					w.must(f.LowLevel().Record(w.ctx, time.Now))
					time.Sleep(after)
					w.cl.Net.Pause(w.hostA)
					if restarts {
						w.restartMaster()
					}
					w.wantFile("x1", pattern(30_000, 3))
					w.must(w.clientB.Truncate(w.ctx, "/home/x1", 0))
					time.Sleep(2 * time.Minute) // the session ends
					w.wantFile("x1", nil)
					w.cl.Net.Resume(w.hostA)
					if w.t.Failed() {
						w.t.Fatalf("when it ended %v after the close", after)
					}
				})
			}
		})
	}
}

// TestWholeFileWithoutChunkservers writes a small file just before all chunkservers stop for a
// while. The client lives on.
func TestWholeFileWithoutChunkservers(t *testing.T) {
	for _, away := range []time.Duration{time.Second, 3 * time.Minute} {
		t.Run(away.String(), func(t *testing.T) {
			withHome(t, 20*time.Minute, func(w *homeCluster) {
				f := w.whole("x", 30_000)
				for i := range w.cl.Chunkservers() {
					w.must(w.cl.KillChunkserver(w.ctx, i))
				}
				time.Sleep(away)
				for i := range w.cl.Chunkservers() {
					w.must(w.cl.StartChunkserver(w.ctx, i))
				}
				w.must(f.Sync(w.ctx))
				w.wantFile("x1", pattern(30_000, 3))
				w.must(f.Close())
			})
		})
	}
}

// TestOutgrownWhileIntentsAreLeft: a file outgrows its inode while its first bytes are being logged
// as an intent, along with another, closed file. Other clients then truncate and write it, and no
// earlier write may be applied after that.
func TestOutgrownWhileIntentsAreLeft(t *testing.T) {
	withHome(t, 10*time.Second, func(w *homeCluster) {
		shared := w.mkdir(w.b, dfs.RootInode, "shared")
		w.must(w.a.SyncDir(w.ctx, w.home))
		g := w.file(w.home, "g")
		w.write(g, "text")
		f := w.file(w.home, "f")
		w.write(f, "old!")
		closed := make(chan error)
		go func() { closed <- g.LowLevel().Record(w.ctx, time.Now) }()
		time.Sleep(100 * time.Microsecond)
		_, err := f.LowLevel().WriteBackAt(pattern(5000, 3), 4)
		w.must(err)
		w.must(<-closed)
		w.must(w.a.Rename(w.ctx, nobody, w.home, []byte("f"), shared, []byte("f")))
		w.must(f.Sync(w.ctx))
		w.must(f.Close())
		_, err = w.b.Lookup(w.ctx, nobody, shared, []byte("f"))
		w.must(err)
		_, err = w.b.Truncate(w.ctx, nobody, f.Inode(), 0, false)
		w.must(err)
		h, _, err := w.b.OpenFile(w.ctx, nobody, f.Inode(), true, true)
		w.must(err)
		_, err = h.WriteAt([]byte("new!"), 0)
		w.must(err)
		w.must(h.Close())
		time.Sleep(2 * time.Second)
		if got := w.read(w.b, f.Inode()); got != "new!" {
			t.Errorf("another reads %q", got)
		}
	})
}

// TestLateIntents has a client log intents after it has lost the delegation that they need, and
// send the changes only after the master has had time to commit the intents. The changes are lost,
// and the client must learn that.
func TestLateIntents(t *testing.T) {
	withHome(t, 30*time.Second, func(w *homeCluster) {
		lose := &fault{"ChangeNames", rpc.Fault{DropRequest: true}}
		w.fault.Store(lose)
		f := w.file(w.home, "x")
		w.write(f, "text")
		w.cl.Net.Cut(MasterHost, w.hostA)
		if _, err := w.b.Lookup(w.ctx, nobody, w.home, []byte("x")); err == nil {
			t.Fatal("the master has heard of the file")
		}
		w.cl.Net.Heal(MasterHost, w.hostA)
		time.Sleep(10 * time.Second)
		w.fault.Store(nil)
		closed := make(chan error)
		go func() { closed <- f.LowLevel().Record(w.ctx, time.Now) }()
		time.Sleep(2 * time.Millisecond)
		w.fault.Store(lose)
		time.Sleep(2 * time.Second)
		w.fault.Store(nil)
		if err := <-closed; err == nil {
			t.Error("closing the file says nothing")
		}
		if err := w.a.SyncDir(w.ctx, w.home); err == nil {
			t.Error("nor does a sync of the directory")
		}
	})
}
