package testcluster

import (
	"bytes"
	"errors"
	"io"
	"sync"
	"testing"
	"time"

	"dfs/client"
	"dfs/internal/dfs"
	"dfs/internal/dfserr"
	"dfs/internal/suite"
)

// Tests of write-back (docs/design/delegations.md).

// openDelegated has client a open the file, write some bytes, and obtain a write delegation.
func (w *cached) openDelegated() *client.File {
	w.t.Helper()
	time.Sleep(7 * time.Second) // until no other client has asked about the file recently
	f := w.openIn(w.a)
	_, err := f.LowLevel().WriteBackAt(bytes.Repeat([]byte{'0'}, 100_000), 0)
	w.must(err)
	w.must(f.LowLevel().Flush(w.ctx))
	return f
}

// links calls do for each link between client a and a chunkserver.
func (w *cached) links(do func(cs string)) {
	for i := range w.cl.Chunkservers() {
		do(ChunkserverHost(i))
	}
}

// withholdAcks withholds acknowledgements from client a until heal.
func (w *cached) withholdAcks() { w.links(func(cs string) { w.cl.Net.CutOneWay(cs, w.hostA) }) }

func (w *cached) heal() { w.links(func(cs string) { w.cl.Net.Heal(cs, w.hostA) }) }

func (w *cached) healIn(d time.Duration) {
	time.AfterFunc(d, w.heal)
}

// fill writes n bytes of one value in write-back mode, and expects the write to return at once.
func (w *cached) fill(f *client.File, value byte, off int64, n int) {
	w.t.Helper()
	begun := time.Now()
	_, err := f.LowLevel().WriteBackAt(bytes.Repeat([]byte{value}, n), off)
	w.must(err)
	if took := time.Since(begun); took > 0 {
		w.t.Fatalf("the write took %v: it was not behind", took)
	}
}

// takes checks that do takes between least and most of virtual time.
func (w *cached) takes(what string, least, most time.Duration, do func()) {
	w.t.Helper()
	begun := time.Now()
	do()
	if took := time.Since(begun); took < least || took > most {
		w.t.Fatalf("%s took %v, want %v to %v", what, took, least, most)
	}
}

// wantBytes checks what a client reads.
func (w *cached) wantBytes(in client.Inodes, value byte, off int64, n int) {
	w.t.Helper()
	f, _, err := in.OpenFile(w.ctx, nobody, w.file, true, false)
	w.must(err)
	got := make([]byte, n)
	if m, err := f.ReadAt(got, off); err != nil && err != io.EOF || !bytes.Equal(got, bytes.Repeat([]byte{value}, n)) {
		w.t.Fatalf("read %d bytes (%v), the first is %q, want %q", m, err, got[0], value)
	}
	w.must(f.Close())
}

// A write returns before the replicas have it, and whatever depends on it waits.
func TestWriteBack(t *testing.T) {
	suite.Long(t)
	const late = 2 * time.Second
	for name, wait := range map[string]func(w *cached, f *client.File){
		"sync":     func(w *cached, f *client.File) { w.must(f.Sync(w.ctx)) },
		"sync own": func(w *cached, f *client.File) { w.must(f.LowLevel().SyncOwnWrites(w.ctx)) },
		"record":   func(w *cached, f *client.File) { w.must(f.LowLevel().Record(w.ctx, time.Now)) },
		"close":    func(w *cached, f *client.File) { w.must(f.Close()) },
		"own read": func(w *cached, f *client.File) { w.wantBytes(w.a, '1', 0, 200_000) },
		"truncate": func(w *cached, f *client.File) { w.must(f.Truncate(w.ctx, 150_000)) },
		"truncate by inode": func(w *cached, _ *client.File) {
			_, err := w.a.Truncate(w.ctx, nobody, w.file, 150_000, true)
			w.must(err)
		},
		"chmod": func(w *cached, _ *client.File) {
			mode := uint32(0o600)
			_, err := w.a.SetAttr(w.ctx, nobody, w.file, client.AttrChange{Mode: &mode})
			w.must(err)
		},
		"lock": func(w *cached, f *client.File) {
			_, err := f.TryLock(w.ctx, client.ExclusiveLock)
			w.must(err)
		},
		"append": func(w *cached, f *client.File) {
			off, err := f.Append(w.ctx, []byte("x"))
			w.must(err)
			if off != 200_000 {
				w.t.Fatalf("appended at %d", off)
			}
		},
		"zero":             func(w *cached, f *client.File) { w.must(f.Zero(w.ctx, 100_000, 10)) },
		"overlapping":      func(w *cached, f *client.File) { w.writeAt(f, 150_000, 10) },
		"through another":  func(w *cached, _ *client.File) { w.writeAt(w.openIn(w.a), 150_000, 10) },
		"other's stat":     func(w *cached, _ *client.File) { w.wantSize(w.b, 200_000) },
		"other's open":     func(w *cached, _ *client.File) { w.openIn(w.b) },
		"other's read":     func(w *cached, _ *client.File) { w.wantBytes(w.b, '1', 0, 200_000) },
		"other's truncate": func(w *cached, _ *client.File) { _, err := w.b.Truncate(w.ctx, nobody, w.file, 5, false); w.must(err) },
		"other's create": func(w *cached, f *client.File) {
			g, err := w.clientB.Create(w.ctx, "/d/f", 0o644)
			w.must(err)
			w.wantSize(w.b, 0)
			w.must(g.Close())
			w.must(f.Close())
			w.wantSize(w.b, 0)
		},
		"other's small file": func(w *cached, f *client.File) {
			w.must(w.clientB.WriteFile(w.ctx, "/d/f", []byte("small"), 0o644))
			w.must(f.Close())
			w.wantSize(w.b, 5)
		},
		"other's chmod": func(w *cached, _ *client.File) { w.chmod(0o640) },
		"other's lookup": func(w *cached, _ *client.File) {
			a, err := w.b.Lookup(w.ctx, nobody, w.dir, []byte("f"))
			w.must(err)
			if a.Size != 200_000 {
				w.t.Fatalf("length %d", a.Size)
			}
		},
		"other's list": func(w *cached, _ *client.File) {
			p, err := w.b.ReadDir(w.ctx, nobody, w.dir, nil, 10)
			w.must(err)
			if a := p.Entries[0].Attr; a.Size != 200_000 && !a.SizeIsBound {
				w.t.Fatalf("length %d", a.Size)
			}
		},
	} {
		t.Run(name, func(t *testing.T) {
			withCaches(t, func(w *cached) {
				f := w.openDelegated()
				w.withholdAcks()
				w.fill(f, '1', 0, 200_000)
				w.wantLength(200_000, 0) // the client itself knows
				w.healIn(late)
				w.takes(name, late, late+500*time.Millisecond, func() { wait(w, f) })
			})
		})
	}
}

func (w *cached) wantSize(in client.Inodes, want int64) {
	w.t.Helper()
	a, err := in.GetAttr(w.ctx, w.file)
	w.must(err)
	if a.Size != want {
		w.t.Fatalf("length %d, want %d", a.Size, want)
	}
}

// Writes are synchronous while another client has the file open, even for reading, and for some
// time afterwards.
func TestWriteBackNotShared(t *testing.T) {
	withCaches(t, func(w *cached) {
		f := w.openDelegated()
		g, _, err := w.b.OpenFile(w.ctx, nobody, w.file, true, false)
		w.must(err)
		waits := func() {
			t.Helper()
			w.withholdAcks()
			w.healIn(time.Second)
			w.takes("a write", time.Second, 2*time.Second, func() {
				_, err := f.LowLevel().WriteBackAt(make([]byte, 10), 0)
				w.must(err)
			})
		}
		waits()
		time.Sleep(20 * time.Second)
		waits()
		w.must(g.Close())
		waits()
		time.Sleep(20 * time.Second)
		_, err = f.LowLevel().WriteBackAt(make([]byte, 10), 0) // requests the delegation
		w.must(err)
		w.must(f.LowLevel().Flush(w.ctx))
		w.withholdAcks()
		w.fill(f, '1', 0, 10)
		w.heal()
		w.must(f.Close())
	})
}

// The master waits for a client that cannot finish its writes but still sends keep-alives.
func TestWriteBackSlow(t *testing.T) {
	withCaches(t, func(w *cached) {
		f := w.openDelegated()
		w.withholdAcks()
		w.fill(f, '1', 0, 200_000)
		w.healIn(8 * time.Second)
		w.takes("another's stat", 8*time.Second, 30*time.Second, func() { w.wantSize(w.b, 200_000) })
		w.wantBytes(w.b, '1', 0, 200_000)
		w.must(f.Sync(w.ctx))
		w.must(f.Close())
	})
}

// If the primary dies during a write-back, the client resends the write to the next primary.
func TestWriteBackSurvivesPrimary(t *testing.T) {
	withCaches(t, func(w *cached) {
		f := w.openIn(w.a)
		w.writeAt(f, 0, 100_000)
		chunks, err := w.clientB.Admin().Chunks(w.ctx, "/d/f")
		w.must(err)
		time.Sleep(7 * time.Second)
		_, err = f.LowLevel().WriteBackAt(make([]byte, 10), 0) // requests the delegation
		w.must(err)
		w.must(f.LowLevel().Flush(w.ctx))
		w.withholdAcks()
		w.fill(f, '1', 0, 200_000)
		w.cl.kills(w.ctx, t, w.cl.index(t, chunks[0].Replicas[0].Server))
		w.heal()
		w.must(f.Sync(w.ctx))
		w.wantBytes(w.b, '1', 0, 200_000)
		w.must(f.Close())
	})
}

// silence partitions client a from the master while a write is in flight that reaches the
// chunkservers late.
func (w *cached) silence(f *client.File, late time.Duration) {
	w.links(func(cs string) { w.cl.Net.SetDelay(w.hostA, cs, late) })
	w.fill(f, '1', 0, 200_000)
	w.cl.Net.Cut(w.hostA, MasterHost)
}

// overwrites has client b overwrite everything, which may be delayed by at most 3 s plus the fence.
func (w *cached) overwrites() {
	w.t.Helper()
	w.takes("the first answer to another", 0, 5*time.Second, func() { w.wantSize(w.b, 100_000) })
	g := w.openIn(w.b)
	_, err := g.WriteAt(bytes.Repeat([]byte{'2'}, 200_000), 0)
	w.must(err)
	w.must(g.Close())
}

// stays checks that client a's write has no effect, while a stays away for some more seconds and
// after it returns, and that a gets an error.
func (w *cached) stays(f *client.File, away int) {
	w.t.Helper()
	for range away {
		w.wantBytes(w.b, '2', 0, 200_000)
		time.Sleep(time.Second)
	}
	w.links(func(cs string) { w.cl.Net.SetDelay(w.hostA, cs, 0) })
	w.cl.Net.Heal(w.hostA, MasterHost)
	if err := f.Sync(w.ctx); !errors.Is(err, dfserr.ErrBehindLost) && !errors.Is(err, dfserr.ErrUnknownSession) {
		w.t.Fatalf("sync after the loss of a write: %v", err)
	}
	if _, err := f.LowLevel().WriteBackAt([]byte("x"), 0); !errors.Is(err, dfserr.ErrBehindLost) {
		w.t.Fatalf("write after the loss of a write: %v", err)
	}
	if err := f.Close(); !errors.Is(err, dfserr.ErrBehindLost) {
		w.t.Fatalf("close after the loss of a write: %v", err)
	}
	time.Sleep(20 * time.Second)
	w.wantBytes(w.b, '2', 0, 200_000)
	w.wantSize(w.b, 200_000)
	w.wantSize(w.a, 200_000)
}

// A partitioned client with a write in flight is fenced after 3 s. The write fails, and has no
// effect whenever it arrives.
func TestWriteBackFenced(t *testing.T) {
	for name, late := range map[string]time.Duration{"before its session ends": 10 * time.Second, "after": 60 * time.Second} {
		t.Run(name, func(t *testing.T) {
			withCaches(t, func(w *cached) {
				f := w.openDelegated()
				w.silence(f, late)
				w.overwrites()
				time.Sleep(late)
				w.stays(f, 40)
			})
		})
	}
}

// The same holds if a new leader must first discover the delegation.
func TestWriteBackFencedByNewMaster(t *testing.T) {
	withCaches(t, func(w *cached) {
		f := w.openDelegated()
		w.silence(f, 10*time.Second)
		w.must(w.cl.KillMaster(w.ctx))
		w.must(w.cl.StartMaster(w.ctx))
		w.overwrites()
		time.Sleep(10 * time.Second)
		w.stays(f, 40)
	})
}

// The same holds if the leader that fenced the client is replaced before the client returns.
func TestWriteBackFencedByOldMaster(t *testing.T) {
	withCaches(t, func(w *cached) {
		f := w.openDelegated()
		w.silence(f, 10*time.Second)
		w.overwrites()
		w.must(w.cl.KillMaster(w.ctx))
		w.must(w.cl.StartMaster(w.ctx))
		w.stays(f, 0)
	})
}

// A write in flight survives a restart of the master, and of all servers at once. No client sees
// the file without it.
func TestWriteBackAndRestart(t *testing.T) {
	for name, all := range map[string]bool{"master": false, "everything": true} {
		t.Run(name, func(t *testing.T) {
			withCaches(t, func(w *cached) {
				f := w.openDelegated()
				w.withholdAcks()
				w.fill(f, '1', 0, 200_000)
				w.must(w.cl.KillMaster(w.ctx))
				for i := range w.cl.Chunkservers() {
					if all {
						w.cl.kills(w.ctx, t, i)
					}
				}
				w.must(w.cl.StartMaster(w.ctx))
				for i := range w.cl.Chunkservers() {
					if all {
						w.cl.starts(w.ctx, t, i)
					}
				}
				w.healIn(5 * time.Second)
				w.takes("another's stat", 5*time.Second, time.Minute, func() { w.wantSize(w.b, 200_000) })
				w.must(f.Sync(w.ctx))
				w.wantBytes(w.b, '1', 0, 200_000)
				w.must(f.Close())
			})
		})
	}
}

// A briefly disconnected client keeps its delegation if no other client has asked for the file
// meanwhile.
func TestWriteBackAfterGap(t *testing.T) {
	withCaches(t, func(w *cached) {
		f := w.openDelegated()
		w.withholdAcks()
		w.fill(f, '1', 0, 200_000)
		w.cl.Net.Cut(w.hostA, MasterHost)
		time.Sleep(10 * time.Second)
		w.cl.Net.Heal(w.hostA, MasterHost)
		w.heal()
		w.must(f.Sync(w.ctx))
		w.wantBytes(w.b, '1', 0, 200_000)
		w.must(f.Close())
	})
}

// A failed write-back is reported by every descriptor that was open for writing, and the error is
// sticky.
func TestWriteBackFails(t *testing.T) {
	withCaches(t, func(w *cached) {
		f := w.openDelegated()
		other := w.openIn(w.a)
		w.withholdAcks()
		w.fill(f, '1', 0, 200_000)
		for i := range w.cl.Chunkservers() {
			w.cl.kills(w.ctx, t, i)
		}
		w.heal()
		if err := other.Sync(w.ctx); err == nil {
			t.Fatal("sync through another descriptor has succeeded")
		}
		for i := range w.cl.Chunkservers() {
			w.cl.starts(w.ctx, t, i)
		}
		for _, h := range []*client.File{f, other} {
			if err := h.Sync(w.ctx); err == nil {
				t.Error("sync has succeeded")
			}
			if _, err := h.LowLevel().WriteBackAt([]byte("x"), 0); err == nil {
				t.Error("a write has succeeded")
			}
			if err := h.Close(); err == nil {
				t.Error("close has succeeded")
			}
		}
	})
}

// The bytes in flight are bounded.
func TestWriteBackBounds(t *testing.T) {
	withCaches(t, func(w *cached) {
		f := w.openDelegated()
		w.withholdAcks()
		for i := range int64(8) {
			w.fill(f, '1', i*dfs.MiB, dfs.MiB)
		}
		w.healIn(2 * time.Second)
		w.takes("the write beyond the window", 2*time.Second, 3*time.Second, func() {
			_, err := f.LowLevel().WriteBackAt(make([]byte, dfs.MiB), 8*dfs.MiB)
			w.must(err)
		})
		w.must(f.Close())
		w.wantSize(w.b, 9*dfs.MiB)
	})
}

// Write-back continues after a truncation has removed the chunks that the descriptor knows.
func TestWriteBackAfterTruncation(t *testing.T) {
	for name, by := range map[string]func(w *cached) client.Inodes{
		"own":       func(w *cached) client.Inodes { return w.a },
		"another's": func(w *cached) client.Inodes { return w.b },
	} {
		t.Run(name, func(t *testing.T) {
			withCaches(t, func(w *cached) {
				f := w.openDelegated()
				_, err := by(w).Truncate(w.ctx, nobody, w.file, 0, false)
				w.must(err)
				time.Sleep(7 * time.Second)
				other := w.openIn(w.a)
				_, err = other.LowLevel().WriteBackAt(make([]byte, 5000), 0) // requests the delegation
				w.must(err)
				w.must(other.LowLevel().Flush(w.ctx))
				w.fill(f, '1', 0, 200_000)
				w.must(f.Sync(w.ctx))
				w.wantBytes(w.b, '1', 0, 200_000)
				w.wantSize(w.b, 200_000)
				w.must(f.Close())
				w.must(other.Close())
			})
		})
	}
}

// A write that follows its own client's truncation is visible to other clients at once, although it
// goes to a chunk that they do not know.
func TestWriteBackAfterOwnTruncation(t *testing.T) {
	withCaches(t, func(w *cached) {
		for _, size := range []int64{0, 100} { // all chunks go, or the last one
			f := w.openDelegated()
			last := (size + dfs.DefaultChunkSize - 1) / dfs.DefaultChunkSize * dfs.DefaultChunkSize
			w.writeAt(f, last, 10)
			time.Sleep(3 * time.Second)
			w.fill(f, '1', last, 20)
			_, err := w.a.Truncate(w.ctx, nobody, w.file, size, true)
			w.must(err)
			_, err = f.LowLevel().WriteBackAt(bytes.Repeat([]byte{'2'}, 5000), last+150_000)
			w.must(err)
			w.wantSize(w.b, last+155_000)
			w.must(f.Close())
		}
	})
}

// A file with write-back data is renamed onto a name while another client re-creates that file. The
// earlier writes must not be applied after the truncation.
func TestWriteBackRenamedIntoCreate(t *testing.T) {
	for name, anew := range map[string]func(w *cached) error{
		"create": func(w *cached) error {
			f, err := w.clientB.Create(w.ctx, "/d/f", 0o644)
			if err != nil {
				return err
			}
			_, err = f.Write([]byte("new"))
			return errors.Join(err, f.Close())
		},
		"small file": func(w *cached) error { return w.clientB.WriteFile(w.ctx, "/d/f", []byte("new"), 0o644) },
	} {
		t.Run(name, func(t *testing.T) {
			withCaches(t, func(w *cached) {
				c, err := w.cl.Client(w.ctx, "c")
				w.must(err)
				moved, err := w.b.Make(w.ctx, nobody, w.dir, []byte("g"), client.NewNode{Mode: 0o100644})
				w.must(err)
				time.Sleep(7 * time.Second) // until no other client has asked about the files recently
				old, _, err := c.Inodes().OpenFile(w.ctx, nobody, w.file, true, true)
				w.must(err)
				f, _, err := w.a.OpenFile(w.ctx, nobody, moved.Inode, true, true)
				w.must(err)
				for _, h := range []*client.File{old, f} {
					_, err := h.LowLevel().WriteBackAt(make([]byte, 100_000), 0)
					w.must(err)
					w.must(h.LowLevel().Flush(w.ctx))
				}
				w.links(func(cs string) { w.cl.Net.CutOneWay(cs, ClientHost(2)); w.cl.Net.CutOneWay(w.hostA, cs) })
				w.fill(old, '0', 0, 200_000)
				w.fill(f, '1', 0, 200_000)

				var made, renamed error
				var wg sync.WaitGroup
				wg.Go(func() { made = anew(w) }) // finds the old file, and waits for client c
				time.Sleep(time.Second)
				w.must(w.clientB.Remove(w.ctx, "/d/f"))                             // a rename that replaced it would first wait for the writes
				wg.Go(func() { renamed = w.clientB.Rename(w.ctx, "/d/g", "/d/f") }) // done at once, and answered when client a has finished
				time.Sleep(time.Second)
				w.links(func(cs string) { w.cl.Net.Heal(cs, ClientHost(2)) })
				time.Sleep(time.Second)
				w.links(func(cs string) { w.cl.Net.Heal(w.hostA, cs) })
				wg.Wait()
				w.must(errors.Join(made, renamed, f.LowLevel().Flush(w.ctx)))
				a, err := w.b.GetAttr(w.ctx, moved.Inode)
				w.must(err)
				if a.Size != 3 {
					t.Errorf("the file that was made anew has %d bytes, want 3", a.Size)
				}
				w.must(errors.Join(old.Close(), f.Close(), c.Close()))
			})
		})
	}
}
