package store

import (
	"bytes"
	"io"
	"math/rand/v2"
	"os"
	"strings"
	"testing"
	"time"

	"dfs/internal/bubble"
	"dfs/internal/dfs"
	"dfs/internal/dfserr"
	"dfs/internal/vfs"
	"dfs/internal/vfs/vfstest"
)

// compacting returns the options of a store that compacts by itself, and has the default reserve.
func compacting() Options {
	opts := testOptions()
	opts.NoCompaction, opts.Reserve = false, 0
	return opts
}

// memOf returns a formatted disk of a capacity.
func memOf(t *testing.T, capacity int64) *vfstest.Mem {
	fsys := formatted(t, vfstest.NewMem())
	fsys.SetCapacity(capacity)
	return fsys
}

// rewriteAll overwrites each of some small replicas a number of times.
func (o *overwriter) rewriteAll(t *testing.T, times int) {
	t.Helper()
	for i := range times {
		for id := dfs.ChunkID(1); int(id) <= len(o.want); id++ {
			must(t, o.write(t, id, 0, fill(byte(i), len(o.want[id]))))
		}
	}
}

func TestDeadBytesCountAsFree(t *testing.T) {
	const size = 100 * dfs.BlockSize
	fsys := memOf(t, 64*dfs.MiB)
	s := openStore(t, fsys, testOptions())
	o, d := fillDisk(t, s, 2, size), s.disks[0]
	want := func(when string, blocks int64) {
		t.Helper()
		_, free, err := fsys.Usage()
		must(t, err)
		if got := s.Usage()[0].Free - free - d.reclaimable(); got != blocks*dfs.BlockSize {
			t.Errorf("%s, %d dead bytes count as free, want %d blocks", when, got, blocks)
		}
	}
	must(t, o.write(t, 1, 0, fill(1, 3*dfs.BlockSize)))
	want("with too little to gain", 0)
	must(t, o.write(t, 1, 0, fill(2, dfs.BlockSize)))
	want("with enough", 4)
	must(t, o.write(t, 2, 0, fill(3, size)))
	want("with two logs", 104)
	must(t, s.Discard(2, 1, time.Hour))
	want("with one discarded", 4)
	must(t, replica(t, s, 2).SetVersion(2))
	want("with that revived", 104)
	compactAll(t, replica(t, s, 1))
	want("with one compacted", 100)
	must(t, s.Delete(2, 2))
	want("with the other deleted", 0)
}

// Logs of less than 1 MiB were never compacted, and filled the disk for good.
func TestSmallLogsDoNotFillTheDisk(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		o := fillDisk(t, openStore(t, memOf(t, 8*dfs.MiB), compacting()), 60, 8*dfs.KiB)
		o.rewriteAll(t, 40)
		o.check(t)
	})
}

// Logs that are still being overwritten wait, because they gain more later. Of the idle ones,
// packed or not, those go first that gain the most for their work.
func TestIdleLogsAreCompactedBestFirst(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		const size, packed = 600 * dfs.KiB, dfs.ChunkID(4)
		opts := compacting()
		opts.PackLeast = 1
		s := openStore(t, memOf(t, dfs.GiB), opts)
		o := fillDisk(t, s, 3, size)
		for id, n := range []int{size / 2, size, size / 4} {
			must(t, o.write(t, dfs.ChunkID(id+1), 0, fill(9, n)))
		}
		_, err := s.Create(packed, 1)
		must(t, err)
		o.want[packed] = make([]byte, dfs.KiB)
		for range 55 {
			must(t, o.write(t, packed, 0, fill(9, dfs.KiB)))
		}
		must(t, packAll(s))
		want := func(packs bool, compacted ...bool) {
			t.Helper()
			reclaimAll(s)
			for i, want := range compacted {
				if got := state(t, replica(t, s, dfs.ChunkID(i+1))).BaseSeq > 0; got != want {
					t.Errorf("log %d was compacted: %v", i+1, got)
				}
			}
			if inPack(t, s, packed) != packs {
				t.Errorf("the small log is packed: %v", !packs)
			}
		}
		want(true, false, false, false, false)
		time.Sleep(idleAfter)
		want(false, false, true, false, true)
		o.check(t)
	})
}

// delayed returns the fault of an operation that takes d.
func delayed(d time.Duration) *vfstest.Fault {
	over := make(chan struct{})
	time.AfterFunc(d, func() { close(over) })
	return &vfstest.Fault{Hang: over}
}

func delaySyncs(op vfstest.Op) *vfstest.Fault {
	if isSync(op) {
		return delayed(20 * time.Millisecond)
	}
	return nil
}

// slowSyncs returns a disk on which each sync takes a moment.
func slowSyncs(fsys vfs.FS) *vfstest.Inject {
	in := vfstest.NewInject(fsys)
	in.SetFaults(delaySyncs)
	return in
}

func isSync(op vfstest.Op) bool {
	return op.Kind == vfstest.OpSync || op.Kind == vfstest.OpSyncDir || op.Kind == vfstest.OpSyncAll
}

func TestCompactionsShareSyncsAndYieldToClients(t *testing.T) {
	const logs = 4 * logsPerRound
	took := map[bool]time.Duration{}
	for _, reading := range []bool{false, true} {
		bubble.Test(t, func(t *testing.T) {
			in := slowSyncs(memOf(t, dfs.GiB))
			s := openStore(t, in, compacting())
			fillDisk(t, s, logs, 8*dfs.KiB).rewriteAll(t, 8)
			time.Sleep(time.Minute)
			in.Record()
			if reading {
				s.disks[0].budget.noteClient()
			}
			began := time.Now()
			reclaimAll(s)
			took[reading] = time.Since(began)
			syncs, renames := 0, 0
			for _, op := range in.Log() {
				if isSync(op) {
					syncs++
				} else if op.Kind == vfstest.OpRename {
					renames++
				}
			}
			if renames < logs/2 || syncs > renames/8 {
				t.Errorf("%d compactions took %d syncs", renames, syncs)
			}
		})
	}
	if took[true] < 3*took[false] {
		t.Errorf("the compactions took %v beside a client, and %v alone", took[true], took[false])
	}
}

// A power failure at any step of a round loses no synced byte, nor any that was synced afterwards.
func TestCrashDuringARound(t *testing.T) {
	for step, ended := 0, false; !ended; step++ {
		bubble.Test(t, func(t *testing.T) {
			fsys := formatted(t, vfstest.NewCrashable())
			in := slowSyncs(fsys)
			s := openStore(t, in, compacting())
			o := fillDisk(t, s, 4, 2*dfs.BlockSize)
			o.rewriteAll(t, 1)
			for id := range o.want {
				o.want[id] = appendLines(t, replica(t, s, id), o.want[id], 50)
				must(t, replica(t, s, id).Sync())
			}
			time.Sleep(idleAfter)
			resume, left := make(chan struct{}), step
			defer close(resume)
			in.SetFaults(func(op vfstest.Op) *vfstest.Fault {
				if !op.Kind.Mutates() && !isSync(op) { // Some run under a mutex.
					return nil
				}
				if left--; left < 0 {
					return &vfstest.Fault{Hang: resume}
				}
				return delaySyncs(op)
			})
			s.CompactIdle()
			time.Sleep(time.Minute)
			if in.SetFaults(delaySyncs); left >= 0 {
				ended = true
				for id := range o.want {
					if state(t, replica(t, s, id)).BaseSeq == 0 {
						t.Fatalf("log %v was not compacted", id)
					}
					o.want[id] = appendLines(t, replica(t, s, id), o.want[id], 1)
					must(t, replica(t, s, id).Sync())
				}
			}
			for _, after := range []*vfstest.Crashable{fsys.CrashKeepNothing(), fsys.Crash(rand.New(rand.NewPCG(uint64(step), 0)))} {
				o.s = openStore(t, after, testOptions())
				o.check(t)
			}
		})
	}
}

// The leader sends copies to a disk whose free space consists of dead bytes.
func TestCopyWaitsForCompactions(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		const id = 100
		source := streamed(t, openStore(t, formatted(t, vfstest.NewMem()), testOptions()), id, 2*dfs.MiB, dfs.MiB)
		s := openStore(t, slowSyncs(memOf(t, 12*dfs.MiB)), compacting())
		fillDisk(t, s, 20, 256*dfs.KiB).rewriteAll(t, 1)
		lr, err := source.LogReader(0, true)
		must(t, err)
		defer lr.Close()
		if most := s.MaxCopySize(id); most < lr.Size() {
			t.Errorf("a copy may have only %d bytes", most)
		}
		rc, err := s.Receive(id, ReceiveOptions{Whole: true, Size: lr.Size()})
		must(t, err)
		_, err = io.Copy(rc, lr)
		must(t, err)
		copied, err := rc.Commit()
		if must(t, err); !bytes.Equal(readAll(t, copied), readAll(t, source)) {
			t.Error("the copy has other bytes")
		}
	})
}

// A write failed after ten seconds, although a compaction on its slow disk was about to free space.
func TestWriteWaitsForASlowCompaction(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		in := vfstest.NewInject(memOf(t, 24*dfs.MiB))
		in.SetFaults(func(op vfstest.Op) *vfstest.Fault {
			if op.Kind == vfstest.OpWrite && strings.HasSuffix(op.Name, compactSuffix) {
				return delayed(3 * time.Second)
			}
			return nil
		})
		o, began := fillDisk(t, openStore(t, in, compacting()), 2, 6*dfs.MiB), time.Now()
		for time.Since(began) < compactWaitTimeout {
			must(t, o.write(t, 1, 0, fill(1, dfs.MiB)))
			must(t, o.write(t, 2, 0, fill(1, 10)))
		}
		o.s.wg.Wait()
		o.check(t)
	})
}

// A start knows the dead bytes at once, and opens only the logs that have changed since the list
// was saved. Without a usable list it opens all.
func TestDeadBytesAfterARestart(t *testing.T) {
	const logs, size = 10, 16 * dfs.KiB
	for name, tc := range map[string]struct {
		spoil  func(list []byte) []byte
		opened int
	}{
		"intact":    {func(b []byte) []byte { return b }, 2},
		"damaged":   {func(b []byte) []byte { b[len(b)-5]++; return b }, logs},
		"truncated": {func(b []byte) []byte { return b[:len(b)-deadEntrySize] }, logs},
		"empty":     {func([]byte) []byte { return nil }, logs},
	} {
		t.Run(name, func(t *testing.T) {
			bubble.Test(t, func(t *testing.T) {
				fsys := memOf(t, dfs.GiB)
				s := openStore(t, fsys, compacting())
				o := fillDisk(t, s, logs, size)
				for id := dfs.ChunkID(2); id <= logs; id++ {
					must(t, o.write(t, id, 0, fill(1, size)))
				}
				time.Sleep(saveDeadEvery)
				s.eachDisk(s.FindReleased)
				must(t, o.write(t, 1, 0, fill(2, size)))
				compactAll(t, replica(t, s, 2))
				want := s.Usage()[0].Dead
				s.Kill()
				list, err := vfs.ReadFile(fsys, deadListFile, dfs.MiB)
				must(t, err)
				must(t, vfs.WriteFile(fsys, deadListFile, tc.spoil(list), 0o644))
				s = openStore(t, fsys, compacting())
				if s.eachDisk(s.FindReleased); s.Usage()[0].Dead != want || len(s.open) != tc.opened {
					t.Errorf("%d open logs give %d dead bytes, want %d and %d", len(s.open), s.Usage()[0].Dead, tc.opened, want)
				}
			})
		})
	}
}

// withDeadBytes returns a new replica whose bytes have all been overwritten once.
func withDeadBytes(t *testing.T, s *Store) (*overwriter, *Replica) {
	t.Helper()
	o := fillDisk(t, s, 1, 16*dfs.BlockSize)
	o.rewriteAll(t, 1)
	wantDead(t, s, 16)
	return o, replica(t, s, 1)
}

func wantDead(t *testing.T, s *Store, blocks int64) {
	t.Helper()
	if got := s.Usage()[0].Dead; got != blocks*dfs.BlockSize {
		t.Errorf("the disk has %d dead bytes, want %d blocks", got, blocks)
	}
}

// No compaction can free the dead bytes of a corrupt log.
func TestCorruptLogHasNoDeadBytes(t *testing.T) {
	fsys := memOf(t, dfs.GiB)
	s := openStore(t, fsys, testOptions())
	o, r := withDeadBytes(t, s)
	f, err := fsys.OpenFile(chunkFile(r.id), os.O_RDWR, 0)
	must(t, err)
	must(t, writeAt(f, []byte("bad"), r.open.x.end-100))
	must(t, f.Close())
	_, err = r.ReadAt(0, int64(len(o.want[r.id])))
	wantErr(t, err, dfserr.ErrCorrupt)
	wantDead(t, s, 0)
}

// All bytes of a discarded log count as free already, also after a late write.
func TestDiscardedLogHasNoDeadBytes(t *testing.T) {
	s := openStore(t, memOf(t, dfs.GiB), testOptions())
	o, r := withDeadBytes(t, s)
	must(t, s.Discard(r.id, 1, time.Hour))
	next(t, r, write(0, o.want[r.id]))
	wantDead(t, s, 0)
}

// The dead bytes of a postponed log do not count even if they grow, but the next start knows them.
func TestDeadBytesOfAPostponedLog(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		fsys := memOf(t, dfs.GiB)
		s := openStore(t, fsys, compacting())
		o, r := withDeadBytes(t, s)
		r.postpone(dfserr.ErrNoSpace)
		o.rewriteAll(t, 1)
		wantDead(t, s, 0)
		time.Sleep(saveDeadEvery)
		s.eachDisk(s.FindReleased)
		s.Kill()
		wantDead(t, openStore(t, fsys, compacting()), 32)
	})
}

// A list says that all other logs have no dead bytes, so it must wait for the unchecked ones.
func TestDeadListWaitsForUncountedLogs(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		fsys := memOf(t, dfs.GiB)
		s := openStore(t, fsys, compacting())
		withDeadBytes(t, s)
		s.Kill()
		s = openStore(t, fsys, compacting())
		time.Sleep(saveDeadEvery)
		s.disks[0].saveDeadList()
		s.Kill()
		s = openStore(t, fsys, compacting())
		s.eachDisk(s.FindReleased)
		wantDead(t, s, 16)
	})
}

// Once the clock has gone back, a log that has changed seems to be older than the list.
func TestDeadListAfterTheClockWentBack(t *testing.T) {
	fsys := memOf(t, dfs.GiB)
	bubble.Test(t, func(t *testing.T) {
		s := openStore(t, fsys, compacting())
		fillDisk(t, s, 1, 16*dfs.BlockSize)
		time.Sleep(saveDeadEvery)
		s.eachDisk(s.FindReleased)
	})
	bubble.Test(t, func(t *testing.T) { // Each bubble starts at the same time.
		s := openStore(t, fsys, compacting())
		next(t, replica(t, s, 1), write(0, fill(1, 16*dfs.BlockSize)))
		s.Kill()
		s = openStore(t, fsys, compacting())
		s.eachDisk(s.FindReleased)
		wantDead(t, s, 16)
	})
}

// A compaction cannot free what uncommitted mutations have overwritten, so the next one waits for a
// commit.
func TestUncommittedOverwritesAreCompactedOnce(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		const size = 16 * dfs.BlockSize
		in, renames := vfstest.NewInject(memOf(t, dfs.GiB)), 0
		s := openStore(t, in, compacting())
		fillDisk(t, s, 1, size)
		r := replica(t, s, 1)
		seq := next(t, r, write(0, fill(2, size)))
		in.SetFaults(func(op vfstest.Op) *vfstest.Fault {
			if op.Kind == vfstest.OpRename && strings.Contains(op.Name, compactSuffix) {
				if renames++; renames > 1 {
					return &vfstest.Fault{} // This ends an endless loop.
				}
			}
			return nil
		})
		time.Sleep(idleAfter)
		if reclaimAll(s); renames != 1 {
			t.Fatalf("the log was compacted %d times", renames)
		}
		wantDead(t, s, 0)
		must(t, r.SetCommitted(seq))
		wantDead(t, s, 16)
	})
}

// The rename of a compacted log may not be durable then, so later writes could be lost with it.
func TestFailedSharedSyncOfADirectoryFailsTheDisk(t *testing.T) {
	in := vfstest.NewInject(memOf(t, dfs.GiB))
	s := openStore(t, in, testOptions())
	_, r := withDeadBytes(t, s)
	in.SetFaults(func(op vfstest.Op) *vfstest.Fault {
		if op.Kind == vfstest.OpSyncDir && op.Name == chunkDir(r.id) {
			return &vfstest.Fault{}
		}
		return nil
	})
	wantErr(t, r.compact(true), dfserr.ErrDiskFailed)
	wantErr(t, s.disks[0].failed(), dfserr.ErrDiskFailed)
}

// Other writers may take all the space that compactions free.
func TestWriteStopsWaitingDespiteProgress(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		s := openStore(t, memOf(t, dfs.GiB), testOptions())
		var since time.Time
		for d := s.disks[0]; s.mayWait(&since) && time.Since(since) <= maxCompactWait; time.Sleep(time.Second) {
			d.compactedAt.Store(d.budget.now())
		}
		if waited := time.Since(since); waited != maxCompactWait {
			t.Errorf("the write has waited %v, want %v", waited, maxCompactWait)
		}
	})
}

// A start forgot the dead bytes of a log that was overwritten and packed after the list was saved.
func TestDeadBytesInANewPackAfterARestart(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		fsys, opts := memOf(t, dfs.GiB), compacting()
		opts.PackLeast = 1
		s := openStore(t, fsys, opts)
		o := fillDisk(t, s, 1, dfs.KiB)
		time.Sleep(saveDeadEvery)
		s.eachDisk(s.FindReleased)
		o.rewriteAll(t, 50)
		must(t, packAll(s))
		want := s.Usage()[0].Dead
		s.Kill()
		s = openStore(t, fsys, opts)
		if s.eachDisk(s.FindReleased); s.Usage()[0].Dead != want || !inPack(t, s, 1) {
			t.Errorf("%d dead bytes are known of %d, or the log is not packed", s.Usage()[0].Dead, want)
		}
	})
}

// The headers of scattered writes counted as dead, although a base needs as many.
func TestHeadersOfScatteredWritesAreLive(t *testing.T) {
	s := openStore(t, memOf(t, dfs.GiB), testOptions())
	r, err := s.Create(testChunk, 1)
	must(t, err)
	rng := rand.New(rand.NewPCG(1, 2))
	for step := range 3000 {
		m := write(rng.Int64N(3000)*8+int64(step%2)*dfs.FrameSize, fill(1, 8))
		if step%10 == 0 {
			m = &Mutation{Kind: KindZero, Off: m.Off, Len: 12}
		}
		must(t, r.SetCommitted(next(t, r, m)))
		if x := &r.open.x.extents; x.stretches != len(x.ranges()) {
			t.Fatalf("step %d: %d stretches are counted of %d", step, x.stretches, len(x.ranges()))
		}
	}
	before, dead := r.DiskBytes(), s.Usage()[0].Dead
	compactAll(t, r)
	if freed := before - r.DiskBytes(); max(freed-dead, dead-freed) > 2*dfs.BlockSize {
		t.Errorf("%d bytes counted as dead, and a compaction has freed %d", dead, freed)
	}
}

// The zeros after the logs of busy databases made writers of other files fail.
func TestPreallocationGivesWay(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		const logs, size = 60, 256 * dfs.KiB
		s := openStore(t, memOf(t, 40*dfs.MiB), compacting())
		o := fillDisk(t, s, logs, size)
		update := func() {
			for id := range o.want {
				must(t, o.write(t, id, 0, fill(1, 100)))
				must(t, replica(t, s, id).Sync())
			}
		}
		for range 2 * preallocAfterSyncs {
			update()
		}
		if used := s.Usage()[0].Used; used < logs*size*3/2 || s.disks[0].shortage() > enoughSpace {
			t.Fatalf("the logs and their zeros take %d bytes", used)
		}
		for id := range dfs.ChunkID(20) {
			streamed(t, s, 100+id, dfs.MiB, dfs.MiB)
			update()
		}
	})
}

// The preallocation of a deleted replica still counted as garbage after it was freed. The disk then
// showed too little used space, and too much free space.
func TestTrimmedPreallocationIsNoGarbage(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		const size = 256 * dfs.KiB
		s := openStore(t, memOf(t, dfs.GiB), compacting())
		o := fillDisk(t, s, 2, size)
		for range 2 * preallocAfterSyncs {
			must(t, o.write(t, 2, 0, fill(1, 100)))
			must(t, replica(t, s, 2).Sync())
		}
		must(t, s.Discard(2, 1, time.Hour))
		before := s.Usage()[0]
		for range 2 {
			s.TrimIdlePrealloc(before.Name)
		}
		if after := s.Usage()[0]; after.Used != before.Used || after.Free > before.Free+dfs.BlockSize {
			t.Errorf("the usage has gone from %+v to %+v", before, after)
		}
	})
}
