package testcluster

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"os"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"dfs/chunkserver"
	"dfs/client"
	"dfs/internal/auth"
	"dfs/internal/dfs"
	"dfs/internal/dfserr"
	"dfs/internal/join"
	"dfs/internal/rpc"
	"dfs/internal/suite"
	"dfs/internal/vfs/vfstest"
	"dfs/master"
	"dfs/master/intents"
	dfsv1 "dfs/proto/dfs/v1"
)

// These tests are about closes whose intents all three masters log (docs/design/intents.md).

// witnessCluster is a homeCluster of three masters and three chunkservers.
type witnessCluster struct {
	*homeCluster
	logs sync.Map     // by a master's directory: the disk of its log
	full atomic.Int64 // this many chunkservers refuse all writes, although they report free space
}

func withWitnesses(t *testing.T, f func(w *witnessCluster)) {
	w := &witnessCluster{}
	cfg := Config{
		MasterCount: 3, Chunkservers: 3,
		Master: func(c *master.Config) {
			disk, _ := w.logs.LoadOrStore(c.Dir, vfstest.NewMem())
			c.LogFS = disk.(*vfstest.Mem)
		},
		Chunkserver: func(i int, c *chunkserver.Config) {
			disk := vfstest.NewInject(c.Disks[0].FS)
			disk.SetFaults(func(op vfstest.Op) *vfstest.Fault {
				if int64(i) < w.full.Load() && op.Kind == vfstest.OpWrite {
					return &vfstest.Fault{Err: vfstest.NoSpace}
				}
				return nil
			})
			c.Disks[0].FS = disk
		},
	}
	withHomeIn(t, cfg, time.Minute, func(home *homeCluster) {
		w.homeCluster = home
		w.must(w.whole("first", 5000).Close()) // The client learns that there is free space.
		w.closed("voters", 1)                  // It learns who votes.
		w.must(w.a.SyncDir(w.ctx, w.home))
		f(w)
	})
}

// written creates a file in "/home" that has pattern(size, 3), and leaves it open.
func (w *witnessCluster) written(name string, size int) *client.File {
	w.t.Helper()
	f := w.file(w.home, name)
	_, err := f.LowLevel().WriteBackAt(pattern(size, 3), 0)
	w.must(err)
	return f
}

// closeAsMount makes the calls of close(2) and of the kernel's RELEASE, and returns how long the
// first took.
func (w *witnessCluster) closeAsMount(f *client.File) time.Duration {
	w.t.Helper()
	began := time.Now()
	w.must(f.LowLevel().RecordAsync(w.ctx, time.Now))
	took := time.Since(began)
	w.must(f.LowLevel().CloseAsync(w.ctx, time.Now, func() {}))
	return took
}

func (w *witnessCluster) closed(name string, size int) time.Duration {
	w.t.Helper()
	return w.closeAsMount(w.written(name, size))
}

// witnessed is closed, and fails unless the close has left the file to the background.
func (w *witnessCluster) witnessed(name string, size int) {
	w.t.Helper()
	if took := w.closed(name, size); took != time.Millisecond || w.a.Pending().Changes == 0 {
		w.t.Fatalf("the close of %s has taken %v, and left %v pending", name, took, w.a.Pending())
	}
}

// cutPower restarts a master without its intents.
func (w *witnessCluster) cutPower(i int) {
	w.t.Helper()
	w.cl.killMaster(i)
	disk, _ := w.logs.Load(w.cl.masterDir(i))
	w.must(disk.(*vfstest.Mem).Remove(intents.File))
	w.must(w.cl.startMaster(w.ctx, i))
}

func (w *witnessCluster) followers() (a, b int) {
	leader := w.cl.leader()
	return (leader + 1) % 3, (leader + 2) % 3
}

// wantWhole is wantFile for a file of written, and also checks its length.
func (w *witnessCluster) wantWhole(name string, size int) {
	w.t.Helper()
	w.wantFile(name, pattern(size, 3))
	if a, err := w.b.Lookup(w.ctx, nobody, w.home, []byte(name)); err != nil || a.Size != int64(size) {
		w.t.Errorf("%s has %d of its %d bytes: %v", name, a.Size, size, err)
	}
}

func (w *witnessCluster) wantSeedBytes(want int64) {
	w.t.Helper()
	if f, err := w.cl.runningMaster(w.cl.leader()).Figures(); err != nil || f.SeedBytes != want {
		w.t.Errorf("the leader counts %d bytes of seeds, want %d: %v", f.SeedBytes, want, err)
	}
}

var witnessedSizes = []int{1, dfs.InlineMax, dfs.InlineMax + 1, dfs.SmallMax}

func TestWitnessedFilesOutliveTheClientAndAnother(t *testing.T) {
	suite.Long(t)
	for name, fail := range map[string]func(w *witnessCluster){
		"nothing else":  func(*witnessCluster) {},
		"the leader":    func(w *witnessCluster) { w.cl.killMaster(w.cl.leader()) },
		"a follower":    func(w *witnessCluster) { a, _ := w.followers(); w.cl.killMaster(a) },
		"a chunkserver": func(w *witnessCluster) { w.must(w.cl.KillChunkserver(w.ctx, 0)) },
		"the power of the leader, which is elected again": func(w *witnessCluster) {
			leader := w.cl.leader()
			a, b := w.followers()
			// It alone has the newest entry, so no other master can win its vote.
			for _, i := range []int{a, b} {
				w.cl.Net.Cut(masterHost(leader), masterHost(i))
			}
			w.cl.Net.Cut(masterHost(a), masterHost(b))
			ctx, cancel := context.WithTimeout(w.ctx, 10*time.Millisecond)
			defer cancel()
			_ = w.clientB.Mkdir(ctx, "/newest", 0o755)
			w.cutPower(leader)
			for _, i := range []int{a, b} {
				w.cl.Net.Heal(masterHost(leader), masterHost(i))
			}
			w.must(second(w.clientB.Stat(w.ctx, "/")))
			if w.cl.leader() != leader {
				w.t.Fatalf("master %d leads instead of %d", w.cl.leader(), leader)
			}
		},
		"the power of each master in turn": func(w *witnessCluster) {
			a, b := w.followers()
			for _, i := range []int{w.cl.leader(), a, b} {
				w.cutPower(i)
				w.must(second(w.clientB.Stat(w.ctx, "/")))
			}
		},
	} {
		for _, after := range []time.Duration{0, 103 * time.Millisecond} { // The second is just after the first commit.
			t.Run(fmt.Sprint(name, " after ", after), func(t *testing.T) {
				withWitnesses(t, func(w *witnessCluster) {
					for _, size := range witnessedSizes {
						w.witnessed(fmt.Sprint(size), size)
					}
					time.Sleep(after)
					w.cl.Net.Pause(w.hostA)
					defer w.cl.Net.Resume(w.hostA)
					fail(w)
					for _, size := range witnessedSizes {
						w.wantWhole(fmt.Sprint(size), size)
					}
				})
			})
		}
	}
}

// TestLeaderCommitsContentsWithoutChunkservers: soon after the close, the file no longer depends on
// the intents, although neither its client nor a chunkserver is left.
func TestLeaderCommitsContentsWithoutChunkservers(t *testing.T) {
	suite.Long(t)
	for _, newLeader := range []bool{false, true} {
		t.Run(fmt.Sprint("new leader ", newLeader), func(t *testing.T) {
			withWitnesses(t, func(w *witnessCluster) {
				w.witnessed("f", 20_000)
				w.cl.Net.Pause(w.hostA)
				defer w.cl.Net.Resume(w.hostA)
				w.cl.kills(w.ctx, t, 0, 1, 2)
				if newLeader {
					w.cutPower(w.cl.leader())
					for w.cl.leader() < 0 {
						time.Sleep(time.Millisecond)
					}
				} else {
					time.Sleep(800 * time.Millisecond)
				}
				for i := range 3 {
					w.cl.killMaster(i)
				}
				for i := range 3 {
					w.cutPower(i)
				}
				w.cl.starts(w.ctx, t, 0, 1, 2)
				w.wantWhole("f", 20_000)
			})
		})
	}
}

// TestWriterOutlivesTheLeader: a new leader commits the intents of a client that goes on, and the
// client reports no loss.
func TestWriterOutlivesTheLeader(t *testing.T) {
	suite.Long(t)
	for after := 95 * time.Millisecond; after < 110*time.Millisecond; after += 2 * time.Millisecond {
		t.Run(after.String(), func(t *testing.T) {
			withWitnesses(t, func(w *witnessCluster) {
				w.links(func(cs string) { w.cl.Net.SetDelay(w.hostA, cs, 2*time.Millisecond) })
				f, at := w.written("f", 20_000), time.Unix(1234, 5)
				if _, ok := f.LowLevel().TrySetAttr(w.ctx, nobody, client.AttrChange{Mtime: &at}, func(time.Time) {}); !ok {
					t.Fatal("the time is not set by write-back")
				}
				w.must(f.LowLevel().CloseAsync(w.ctx, func() time.Time { return at }, func() {}))
				time.Sleep(after)
				w.cl.killMaster(w.cl.leader())
				w.must(w.a.SyncFS(w.ctx))
				w.wantWhole("f", 20_000)
				if a, err := w.b.GetAttr(w.ctx, f.Inode()); err != nil || !a.Mtime.Equal(at) || w.a.Pending().LostFiles > 0 {
					t.Errorf("the file is of %v, %v, and %d files are lost", a.Mtime, err, w.a.Pending().LostFiles)
				}
			})
		})
	}
}

// TestWitnessedCloseOnFullDisks: the file is stored after all, and the next one is refused.
func TestWitnessedCloseOnFullDisks(t *testing.T) {
	withWitnesses(t, func(w *witnessCluster) {
		w.full.Store(3)
		w.witnessed("f", 20_000)
		w.must(w.a.SyncDir(w.ctx, w.home))
		g := w.file(w.home, "g")
		_, err := g.LowLevel().WriteBackAt(pattern(20_000, 3), 0)
		wantErr(t, "the next file", errors.Join(err, g.LowLevel().RecordAsync(w.ctx, time.Now)), dfserr.ErrNoSpace)
		_ = g.Close() // It repeats the error.
		w.wantWhole("f", 20_000)
		w.wantSeedBytes(20_000)
		w.full.Store(0)
		time.Sleep(20 * time.Minute)
		w.wantSeedBytes(0)
		w.wantWhole("f", 20_000)
	})
}

// TestOutdatedSeedIsNotRead: a reader that reaches no replica must not get the bytes from before a
// later change.
func TestOutdatedSeedIsNotRead(t *testing.T) {
	suite.Long(t)
	withWitnesses(t, func(w *witnessCluster) {
		w.full.Store(2)
		w.witnessed("f", 20_000)
		w.must(w.a.SyncDir(w.ctx, w.home))
		w.wantWhole("f", 20_000)
		w.must(w.clientB.Truncate(w.ctx, "/home/f", 10_000))
		w.must(w.clientB.Truncate(w.ctx, "/home/f", 20_000))
		time.Sleep(time.Minute)
		w.cl.kills(w.ctx, t, 0, 1, 2)
		if got, err := w.clientB.ReadFile(w.ctx, "/home/f"); err == nil && bytes.Equal(got, pattern(20_000, 3)) {
			t.Error("the file has the bytes that the truncation has removed")
		}
	})
}

// TestSeedOutlastsASingleReplica: the masters dropped the bytes of a closed file as soon as one
// chunkserver had them.
func TestSeedOutlastsASingleReplica(t *testing.T) {
	suite.Long(t)
	for _, dies := range []bool{false, true} {
		t.Run(fmt.Sprint("it dies: ", dies), func(t *testing.T) {
			withWitnesses(t, func(w *witnessCluster) {
				w.full.Store(2)
				w.witnessed("f", 20_000)
				w.must(w.a.SyncDir(w.ctx, w.home))
				w.wantWhole("f", 20_000)
				time.Sleep(time.Minute)
				if dies {
					w.cl.kills(w.ctx, t, 2)
				}
				w.full.Store(0)
				time.Sleep(20 * time.Minute)
				if dies {
					w.must(second(w.clientB.Admin().RevertFile(w.ctx, "/home/f", client.RevertOptions{})))
				}
				w.cl.kills(w.ctx, t, 2)
				w.wantWhole("f", 20_000)
			})
		})
	}
}

// TestSetTimeOutlivesTheClient: cp -p and tar set a file's time just before they close it.
func TestSetTimeOutlivesTheClient(t *testing.T) {
	withWitnesses(t, func(w *witnessCluster) {
		f, at := w.written("f", 20_000), time.Unix(1234, 5)
		if _, ok := f.LowLevel().TrySetAttr(w.ctx, nobody, client.AttrChange{Mtime: &at}, func(time.Time) {}); !ok {
			t.Fatal("the time is not set by write-back")
		}
		w.must(f.LowLevel().RecordAsync(w.ctx, func() time.Time { return at }))
		w.cl.Net.Pause(w.hostA)
		defer w.cl.Net.Resume(w.hostA)
		for range 2 { // before and after the end of its session
			w.wantWhole("f", 20_000)
			time.Sleep(2 * time.Minute)
			if a, err := w.b.GetAttr(w.ctx, f.Inode()); err != nil || !a.Mtime.Equal(at) {
				t.Errorf("the file is of %v: %v", a.Mtime, err)
			}
		}
	})
}

// TestSnapshotsKeepTheOrderOfCloses: a snapshot had the marker that a job creates after its output,
// but not the output's bytes.
func TestSnapshotsKeepTheOrderOfCloses(t *testing.T) {
	suite.Long(t)
	withWitnesses(t, func(w *witnessCluster) {
		dir := w.mkdir(w.a, w.home, "job")
		w.links(func(cs string) { w.cl.Net.SetDelay(masterHost(w.cl.leader()), cs, 100*time.Millisecond) }) // so that the snapshot takes long
		var taking sync.WaitGroup
		var taken atomic.Bool
		taking.Go(func() {
			defer taken.Store(true)
			time.Sleep(50 * time.Millisecond)
			if _, err := w.clientB.CreateSnapshot(w.ctx, "/", "s"); err != nil {
				t.Error(err)
			}
		})
		files := 0
		for ; !taken.Load(); files++ {
			f := w.file(dir, fmt.Sprint(files))
			w.must(second(f.LowLevel().WriteBackAt(pattern(10_000, 3), 0)))
			w.closeAsMount(f)
			w.closeAsMount(w.file(dir, fmt.Sprint(files, ".done")))
			time.Sleep(10 * time.Millisecond)
		}
		taking.Wait()
		for i := range files {
			name := fmt.Sprint("/.snapshot/s/home/job/", i)
			_, err := w.clientB.Stat(w.ctx, name+".done")
			if got, _ := w.clientB.ReadFile(w.ctx, name); (err == nil || i == 0) && len(got) != 10_000 {
				t.Errorf("%s has %d bytes", name, len(got))
			}
		}
	})
}

// TestCloseAfterRefusedContent: the leader logs a file's name but not its bytes, because it is
// taking a snapshot. The close must then wait for the replicas.
func TestCloseAfterRefusedContent(t *testing.T) {
	withWitnesses(t, func(w *witnessCluster) {
		w.links(func(cs string) { w.cl.Net.SetDelay(masterHost(w.cl.leader()), cs, 100*time.Millisecond) }) // so that the snapshot takes long
		taken := make(chan error, 1)
		go func() { taken <- second(w.clientB.CreateSnapshot(w.ctx, "/", "s")) }()
		time.Sleep(50 * time.Millisecond) // of virtual time, in which the snapshot begins
		if len(taken) > 0 {
			w.t.Fatal("the snapshot has ended before the close")
		}
		w.closed("f", 20_000)
		w.cl.Net.Pause(w.hostA)
		defer w.cl.Net.Resume(w.hostA)
		w.must(<-taken)
		w.wantWhole("f", 20_000)
	})
}

// TestWritesAfterAWitnessedClose: the content of an intent never replaces later bytes.
func TestWritesAfterAWitnessedClose(t *testing.T) {
	suite.Long(t)
	later := slices.Concat([]byte("later"), pattern(20_000, 3)[5:])
	for name, write := range map[string]func(w *witnessCluster, f *client.File){
		"through the same handle": func(w *witnessCluster, f *client.File) {
			w.write(f, "later")
			w.must(f.LowLevel().Flush(w.ctx))
		},
		"after the leader has replaced the chunk": func(w *witnessCluster, f *client.File) {
			w.links(func(cs string) { w.cl.Net.Cut(w.hostA, cs) })
			time.Sleep(time.Second)
			w.links(func(cs string) { w.cl.Net.Heal(w.hostA, cs) })
			w.write(f, "later")
			w.must(f.LowLevel().Flush(w.ctx))
		},
		"by another client": func(w *witnessCluster, _ *client.File) { w.overwrite("f") },
		"by another client, while the first is frozen": func(w *witnessCluster, _ *client.File) {
			w.cl.Net.Pause(w.hostA)
			w.overwrite("f")
			w.cl.Net.Resume(w.hostA)
			w.must(w.a.SyncFS(w.ctx))
		},
	} {
		t.Run(name, func(t *testing.T) {
			withWitnesses(t, func(w *witnessCluster) {
				f := w.written("f", 20_000)
				w.must(f.LowLevel().RecordAsync(w.ctx, time.Now))
				write(w, f)
				w.cl.Net.Pause(w.hostA)
				defer w.cl.Net.Resume(w.hostA)
				w.cl.killMaster(w.cl.leader())
				w.wantFile("f", later)
			})
		})
	}
}

// TestWriteWaitsForTheRecord: the chunk gets the bytes, but the masters do not learn that. If a
// further write returned now, the leader would undo it after the client's death.
func TestWriteWaitsForTheRecord(t *testing.T) {
	withWitnesses(t, func(w *witnessCluster) {
		f := w.written("f", 20_000)
		w.must(f.LowLevel().RecordAsync(w.ctx, time.Now))
		w.fault.Store(&fault{"CommitLength", rpc.Fault{DropRequest: true}})
		ctx, cancel := context.WithTimeout(w.ctx, 100*time.Millisecond)
		defer cancel()
		if _, err := f.WithContext(ctx).WriteAt([]byte("later"), 0); err == nil {
			t.Error("the write has returned")
		}
		w.fault.Store(nil)
	})
}

// TestWriteBackWaitsForAWitnessedClose: the same holds for the path that a mount tries first, while
// the first bytes are on their way to the chunk.
func TestWriteBackWaitsForAWitnessedClose(t *testing.T) {
	withWitnesses(t, func(w *witnessCluster) {
		w.links(func(cs string) { w.cl.Net.SetDelay(cs, w.hostA, 200*time.Millisecond) })
		f := w.written("f", 20_000)
		w.must(f.LowLevel().RecordAsync(w.ctx, time.Now))
		ctx, cancel := context.WithTimeout(w.ctx, 100*time.Millisecond)
		defer cancel()
		if f.LowLevel().Flush(ctx) == nil { // It commits the creation, so that the file has a chunk.
			w.t.Fatal("the close has ended before a chunkserver could reply")
		}
		if taken, _ := f.LowLevel().TryWriteBackAt([]byte("later"), 20_000); taken {
			w.t.Error("the write is taken")
		}
	})
}

// overwrite has client b change the first bytes of a file, and leaves it open.
func (w *witnessCluster) overwrite(name string) {
	w.t.Helper()
	g, err := w.clientB.OpenFile(w.ctx, "/home/"+name, os.O_WRONLY, 0)
	w.must(err)
	_, err = g.WriteAt([]byte("later"), 0)
	w.must(err)
}

// TestBarriersCoverWitnessedFiles: after each of these, the file survives the loss of all intents.
func TestBarriersCoverWitnessedFiles(t *testing.T) {
	suite.Long(t)
	for name, barrier := range map[string]func(w *witnessCluster) (path string){
		"fsync": func(w *witnessCluster) string {
			f, err := w.clientA.Open(w.ctx, "/home/f")
			w.must(err)
			w.must(f.Sync(w.ctx))
			return "/home/f"
		},
		"flush": func(w *witnessCluster) string { w.must(w.a.SyncFS(w.ctx)); return "/home/f" },
		"a replacing rename": func(w *witnessCluster) string {
			w.must(w.a.Rename(w.ctx, nobody, w.home, []byte("f"), w.home, []byte("first1")))
			return "/home/first1"
		},
		"a snapshot of a frozen client": func(w *witnessCluster) string {
			w.cl.Net.Pause(w.hostA)
			w.must(second(w.clientB.CreateSnapshot(w.ctx, "/", "s")))
			return "/.snapshot/s/home/f"
		},
	} {
		t.Run(name, func(t *testing.T) {
			withWitnesses(t, func(w *witnessCluster) {
				w.witnessed("f", 20_000)
				path := barrier(w)
				w.cl.Net.Pause(w.hostA)
				defer w.cl.Net.Resume(w.hostA)
				for i := range 3 {
					w.cl.killMaster(i)
				}
				for i := range 3 {
					w.cutPower(i)
				}
				if got, err := w.clientB.ReadFile(w.ctx, path); err != nil || !slices.Equal(got, pattern(20_000, 3)) {
					t.Errorf("%s has %d bytes: %v", path, len(got), err)
				}
			})
		})
	}
}

// TestCloseWithoutAWitness: a close that a voter has not logged returns only when the file needs no
// intents.
func TestCloseWithoutAWitness(t *testing.T) {
	suite.Long(t)
	for name, fail := range map[string]func(w *witnessCluster, follower int){
		"it is down":   func(w *witnessCluster, i int) { w.cl.killMaster(i) },
		"it is frozen": func(w *witnessCluster, i int) { w.cl.Net.Cut(w.hostA, masterHost(i)) },
	} {
		for _, size := range []int{1, 20_000} {
			t.Run(fmt.Sprint(name, ", ", size), func(t *testing.T) {
				withWitnesses(t, func(w *witnessCluster) {
					follower, _ := w.followers()
					fail(w, follower)
					if took := w.closed("f", size); took > 10*time.Millisecond || !w.a.Pending().None() {
						t.Errorf("the close has taken %v, and left %v pending", took, w.a.Pending())
					}
					w.wantWhole("f", size)
					if time.Sleep(2 * time.Second); w.a.Contact().WitnessFailures == 0 {
						t.Error("the client has counted no failure")
					}
				})
			})
		}
	}
}

// TestUncheckedIntents: a follower that becomes the leader has an intent that its predecessor has
// refused, because the delegation was revoked. The client must still learn of its loss.
func TestUncheckedIntents(t *testing.T) {
	suite.Long(t)
	withWitnesses(t, func(w *witnessCluster) {
		lose := &fault{"ChangeNames", rpc.Fault{DropRequest: true}}
		w.fault.Store(lose)
		f := w.written("f", 10)
		w.cl.Net.Pause(w.hostA)
		wantErr(t, "another client's lookup", second(w.b.Lookup(w.ctx, nobody, w.home, []byte("f"))), dfserr.ErrNotExist)
		w.cl.Net.Resume(w.hostA)
		time.Sleep(time.Second)
		closed := make(chan error)
		go func() { closed <- f.LowLevel().RecordAsync(w.ctx, time.Now) }()
		time.Sleep(10 * time.Millisecond)
		w.cl.killMaster(w.cl.leader())
		time.Sleep(5 * time.Second)
		w.fault.Store(nil)
		wantErr(t, "close", <-closed, dfserr.ErrBehindLost)
	})
}

// TestWitnessRefusesGaps: a voter that has lost an intent acknowledges no later one.
func TestWitnessRefusesGaps(t *testing.T) {
	withWitnesses(t, func(w *witnessCluster) {
		pool := rpc.NewPool(w.cl.network(ClientHost(9)), rpc.PoolOptions{})
		defer pool.Close()
		at := func(i int) dfsv1.MasterClient {
			conn, err := pool.Get(w.cl.Masters()[i])
			w.must(err)
			return dfsv1.NewMasterClient(conn)
		}
		opened, err := at(w.cl.leader()).OpenSession(w.ctx, &dfsv1.OpenSessionRequest{Nonce: 1})
		w.must(err)
		time.Sleep(time.Second) // until the follower has the session
		follower, _ := w.followers()
		witness := func(after, number uint64) error {
			return second(at(follower).Witness(w.ctx, &dfsv1.WitnessRequest{
				Session: opened.GetSession(), After: after, Changes: []*dfsv1.NameChange{{Number: number}},
			}))
		}
		w.must(witness(0, 1))
		w.must(witness(1, 2))
		wantErr(t, "after a missing change", witness(3, 4), dfserr.ErrBusy)
	})
}

// TestFirstBytesOfAFrozenClient: a client froze before it had sent the first bytes of a new, open
// file. When it resumed, they overwrote what another client had written meanwhile.
func TestFirstBytesOfAFrozenClient(t *testing.T) {
	withWitnesses(t, func(w *witnessCluster) {
		w.fault.Store(&fault{"ChangeNames", rpc.Fault{DropReply: true}})
		f := w.written("f", 20_000)
		time.Sleep(time.Second)
		w.cl.Net.Pause(w.hostA)
		w.overwrite("f")
		w.fault.Store(nil)
		w.cl.Net.Resume(w.hostA)
		wantErr(t, "close", errors.Join(f.LowLevel().Record(w.ctx, time.Now), f.Close()), dfserr.ErrBehindLost)
		w.wantFile("f", []byte("later"))
	})
}

// TestForgedIntents sends intents to the followers alone, so that no leader checks them before one
// of those leads.
func TestForgedIntents(t *testing.T) {
	suite.Long(t)
	withDirD(t, Config{MasterCount: 3, Chunkservers: 3, Certificates: true}, func(ctx context.Context, t *testing.T, cl *Cluster, c *client.Client) {
		own, other := mastersAs(ctx, t, cl, "own", auth.AllButRoot()), mastersAs(ctx, t, cl, "other", auth.AllButRoot())
		leader := cl.leader()
		session, dir, delegation, first := rawDelegation(ctx, t, own(leader))
		time.Sleep(time.Second) // until the followers have all that

		create := func(number uint64, name string, uid uint32, parent *dfsv1.Ref) *dfsv1.WitnessRequest {
			return &dfsv1.WitnessRequest{Session: session, After: number - 1, Rights: []*dfsv1.BehindRight{delegation}, Changes: []*dfsv1.NameChange{{
				Number: number, Inode: first + number, Caller: &dfsv1.Caller{Uid: uid, Gid: uid}, TimeNs: 1,
				Change: &dfsv1.NameChange_Create{Create: &dfsv1.CreateRequest{Parent: parent, Name: []byte(name), Mode: 0o100644}},
			}}}
		}
		for _, i := range []int{(leader + 1) % 3, (leader + 2) % 3} {
			wantErr(t, "another member's session", second(other(i).Witness(ctx, create(1, "other", 1000, dir))), dfserr.ErrUnknownSession)
			foreign := &dfsv1.NewContent{Inode: dir.GetInode(), Data: []byte("x"), Home: delegation}
			wantErr(t, "an older inode", second(own(i).Witness(ctx, &dfsv1.WitnessRequest{Session: session, Contents: []*dfsv1.NewContent{foreign}})), dfserr.ErrPermission)
			for _, r := range []*dfsv1.WitnessRequest{
				create(1, "plain", 1000, dir),
				create(2, "as root", 0, dir),
				create(3, "without a delegation", 1000, &dfsv1.Ref{Inode: uint64(dfs.RootInode)}),
				create(4, "behind the gap", 1000, dir),
			} {
				check(t, second(own(i).Witness(ctx, r)))
			}
		}
		cl.killMaster(leader)
		for name, want := range map[string]uint32{"plain": 1000, "as root": auth.Nobody} {
			if info, err := c.Stat(ctx, "/d/own/"+name); err != nil || info.Attr.UID != want {
				t.Errorf("%s is %+v, %v", name, info, err)
			}
		}
		wantErr(t, "behind the gap", second(c.Stat(ctx, "/d/own/behind the gap")), os.ErrNotExist)
	})
}

// TestUnauthorizedIntents: a close must not return on the strength of an intent that its sender may
// not commit.
func TestUnauthorizedIntents(t *testing.T) {
	withDirD(t, Config{MasterCount: 3, Chunkservers: 3, Certificates: true}, func(ctx context.Context, t *testing.T, cl *Cluster, _ *client.Client) {
		leader := mastersAs(ctx, t, cl, "own", auth.AllButRoot())(cl.leader())
		session, dir, delegation, first := rawDelegation(ctx, t, leader)
		create := func(parent *dfsv1.Ref) error {
			return second(leader.Witness(ctx, &dfsv1.WitnessRequest{Session: session, Rights: []*dfsv1.BehindRight{delegation}, Changes: []*dfsv1.NameChange{{
				Number: 1, Inode: first, Caller: &dfsv1.Caller{Uid: 1000, Gid: 1000}, TimeNs: 1,
				Change: &dfsv1.NameChange_Create{Create: &dfsv1.CreateRequest{Parent: parent, Name: []byte("f"), Mode: 0o100644}},
			}}}))
		}
		wantErr(t, "without a permit", create(&dfsv1.Ref{Inode: dir.GetInode()}), dfserr.ErrPermission)
		check(t, create(dir))

		reader := mastersAs(ctx, t, cl, "reader", auth.Users{ReadOnly: true})
		for i := range 3 {
			wantErr(t, "a read-only client's intent", second(reader(i).Witness(ctx, &dfsv1.WitnessRequest{})), dfserr.ErrReadOnly)
		}
	})
}

// mastersAs admits a client, and returns a function that connects it to the master with an index.
func mastersAs(ctx context.Context, t *testing.T, cl *Cluster, member string, users auth.Users) func(int) dfsv1.MasterClient {
	login, err := cl.Login(auth.Client, member, users)
	check(t, err)
	membership, err := join.Find(ctx, cl.network(ClientHost(9)), login, cl.Masters())
	check(t, err)
	pool := rpc.NewPool(cl.network(ClientHost(9)), membership.Dial())
	t.Cleanup(pool.Close)
	return func(i int) dfsv1.MasterClient {
		conn, err := pool.Get(cl.Masters()[i])
		check(t, err)
		return dfsv1.NewMasterClient(conn)
	}
}

// rawDelegation opens a session, and has it create /d/own with a delegation. It also returns the
// first of the session's inode numbers.
func rawDelegation(ctx context.Context, t *testing.T, m dfsv1.MasterClient) (session uint64, dir *dfsv1.Ref, delegation *dfsv1.BehindRight, first uint64) {
	opened, err := m.OpenSession(ctx, &dfsv1.OpenSessionRequest{Nonce: 1, Caches: true})
	check(t, err)
	session = opened.GetSession()
	stream, err := m.KeepAlive(ctx)
	check(t, err)
	check(t, stream.Send(&dfsv1.KeepAliveRequest{Session: session, Cache: 1, Number: 1}))
	check(t, second(stream.Recv()))
	who := &dfsv1.Caller{Uid: 1000, Gid: 1000}
	d, err := m.GetAttr(ctx, &dfsv1.GetAttrRequest{Caller: who, Ref: &dfsv1.Ref{Path: []byte("/d")}})
	check(t, err)
	made, err := m.Create(ctx, &dfsv1.CreateRequest{
		Header: &dfsv1.MutationHeader{Session: session, Seq: 1, Caller: who, Cache: 1, Names: true},
		Parent: &dfsv1.Ref{Inode: d.GetAttr().GetInode(), Permit: d.GetAttr().GetPermit()}, Name: []byte("own"), Mode: 0o040777,
	})
	check(t, err)
	reserved, err := m.ChangeNames(ctx, &dfsv1.ChangeNamesRequest{Header: &dfsv1.MutationHeader{Session: session, Seq: 2}, Reserve: true})
	check(t, err)
	a := made.GetAttr()
	return session, &dfsv1.Ref{Inode: a.GetInode(), Permit: a.GetPermit()}, &dfsv1.BehindRight{Inode: a.GetInode(), Number: made.GetNames()}, reserved.GetReserved()
}
