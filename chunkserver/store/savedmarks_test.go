package store

import (
	"bytes"
	"encoding/hex"
	"slices"
	"testing"
	"time"

	"dfs/internal/bubble"
	"dfs/internal/dfs"
	"dfs/internal/dfserr"
	"dfs/internal/vfs"
	"dfs/internal/vfs/vfstest"
)

// discardAll discards replicas up to a version, and lets them expire as early as possible.
func discardAll(t *testing.T, s *Store, maxVersion dfs.Version, ids ...dfs.ChunkID) {
	t.Helper()
	for _, id := range ids {
		must(t, s.Discard(id, maxVersion, 0))
	}
}

// reopenSaved saves the marks, kills the store, and opens it again.
func reopenSaved(t *testing.T, s *Store) *Store {
	t.Helper()
	s.eachDisk(s.SaveGarbageMarks)
	s.Kill()
	return openStore(t, s.disks[0].FS, s.opts)
}

// collectLater removes all the garbage that may be removed after a day.
func collectLater(s *Store) {
	time.Sleep(24 * time.Hour)
	s.eachDisk(s.CollectGarbage)
}

func wantChunks(t *testing.T, what string, got []dfs.ChunkID, want ...dfs.ChunkID) {
	t.Helper()
	if !slices.Equal(got, want) {
		t.Errorf("%s are %v, want %v", what, got, want)
	}
}

// Garbage counted as used space after a restart. Its removal still needs a new order.
func TestSavedMarksChangeOnlyTheCount(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		s := openStore(t, formatted(t, vfstest.NewMem()), testOptions())
		small(t, s, 1, 3, 3000)
		must(t, packAll(s))
		small(t, s, 4, 3, 3000)
		discardAll(t, s, 5, 1, 2, 4, 5)
		before := s.Usage()[0]
		s = reopenSaved(t, s)
		if u := s.Usage()[0]; u.Used != before.Used || u.Replicas != 2 {
			t.Errorf("the usage was %+v, and is %+v after the restart", before, u)
		}
		collectLater(s)
		wantChunks(t, "the reported marks", s.Discarded(), 1, 2, 4, 5)
		for _, id := range []dfs.ChunkID{1, 4} {
			wantSmall(t, s, id, 3000)
			if replica(t, s, id).Discarded() {
				t.Errorf("chunk %v counts as deleted because of its saved mark", id)
			}
		}
		// A restored master needs two of them.
		discardAll(t, s, 6, 2, 5)
		s.ReviveUnconfirmed(s.GarbageRound())
		if !inPack(t, s, 2) || !replica(t, s, 2).Discarded() {
			t.Error("chunk 2 is not packed garbage")
		}
		collectLater(s)
		s = reopenSaved(t, s)
		wantChunks(t, "the replicas", s.Chunks(), 1, 3, 4, 6)
		wantChunks(t, "the marks", s.Discarded())
	})
}

// A full disk gives the space of its oldest garbage to a writer as soon as the leader has answered,
// which takes no disk access.
func TestSavedMarksFreeSpaceForWriters(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		mem := formatted(t, vfstest.NewMem())
		mem.SetCapacity(5 * dfs.MiB)
		in := vfstest.NewInject(mem)
		s := openStore(t, in, testOptions())
		for id := dfs.ChunkID(1); id <= 4; id++ {
			filled(t, s, id, 1_000_000)
		}
		discardAll(t, s, 1, 3, 1, 4, 2)
		s = reopenSaved(t, s)
		before := in.Count()
		discardAll(t, s, 7, s.Discarded()...)
		if n := in.Count() - before; n != 0 {
			t.Errorf("the leader's answer took %d disk operations", n)
		}
		filled(t, s, 5, 3_000_000)
		wantChunks(t, "the replicas", s.Chunks(), 2, 4, 5)
	})
}

// The file is from before the replica got a higher version, as after a kill, a run of an earlier
// release, or the restore of a backup of the file. Even a leader that has lost the chunk's record,
// and believes the mark, does not get the replica removed.
func TestOutdatedSavedMark(t *testing.T) {
	for name, renew := range map[string]func(t *testing.T, s *Store){
		"revived": func(t *testing.T, s *Store) { must(t, replica(t, s, 1).SetVersion(8)) },
		"packed": func(t *testing.T, s *Store) {
			must(t, replica(t, s, 1).SetVersion(8))
			must(t, packAll(s))
		},
		"created again": func(t *testing.T, s *Store) {
			collectLater(s)
			_, err := s.Create(1, 8)
			must(t, err)
		},
	} {
		for _, opened := range []bool{false, true} {
			bubble.Test(t, func(t *testing.T) {
				fsys := formatted(t, vfstest.NewMem())
				s := openStore(t, fsys, testOptions())
				small(t, s, 1, 2, 3000)
				discardAll(t, s, 5, 1)
				s.eachDisk(s.SaveGarbageMarks)
				renew(t, s)
				s.Kill()
				s = openStore(t, fsys, testOptions())
				discardAll(t, s, 9, 1)
				if r := replica(t, s, 1); opened && (state(t, r).Version != 8 || r.Discarded()) {
					t.Errorf("%s: the open replica counts as deleted", name)
				}
				collectLater(s)
				wantChunks(t, name+": the replicas", s.Chunks(), 1, 2)
				wantChunks(t, name+": the marks", s.Discarded())
				if s.LostLogs() == 0 {
					t.Errorf("%s: the leader gets no new report", name)
				}
			})
		}
	}
}

// A replica that is newer than the leader's order stays, even if its saved mark covers it.
func TestSavedMarkDoesNotWidenAnOrder(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		s := openStore(t, formatted(t, vfstest.NewMem()), testOptions())
		must(t, filled(t, s, 1, 1).SetVersion(4))
		discardAll(t, s, 5, 1)
		s = reopenSaved(t, s)
		wantErr(t, s.Discard(1, 3, 0), dfserr.ErrStaleVersion)
		collectLater(s)
		wantChunks(t, "the replicas", s.Chunks(), 1)
	})
}

func TestSavedMarkOfUnreadableLog(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		in := vfstest.NewInject(formatted(t, vfstest.NewMem()))
		s := openStore(t, in, testOptions())
		small(t, s, 1, 2, 10)
		discardAll(t, s, 5, 1, 2)
		s = reopenSaved(t, s)
		discardAll(t, s, 5, 1, 2)
		in.FailNthOf(0, func(op vfstest.Op) bool { return op.Name == chunkFile(1) }, vfstest.Fault{})
		collectLater(s)
		wantChunks(t, "the replicas", s.Chunks(), 1)
	})
}

// This test also pins the file's format.
func TestDamagedSavedMarks(t *testing.T) {
	fsys := formatted(t, vfstest.NewMem())
	s := openStore(t, fsys, testOptions())
	small(t, s, 1, 7, 10)
	discardAll(t, s, 5, 1, 2, 3, 4, 5)
	must(t, replica(t, s, 2).SetVersion(6))
	s = reopenSaved(t, s)
	wantChunks(t, "the marks", s.Discarded(), 1, 3, 4, 5)
	s.Kill()
	b, err := vfs.ReadFile(fsys, savedMarksFile, dfs.KiB)
	must(t, err)
	golden(t, "discarded.hex", []byte(hex.Dump(b)))
	b[0] = 6 // the first record names a live chunk
	must(t, vfs.WriteFile(fsys, savedMarksFile, b[:5*savedMarkSize-1], 0o644))
	s = openStore(t, fsys, testOptions())
	wantChunks(t, "the marks of a damaged file", s.Discarded(), 2, 3, 4)
	discardAll(t, s, 5, 7)
	wantChunks(t, "the marks after an append", reopenSaved(t, s).Discarded(), 2, 3, 4, 7)
}

// Saving never syncs, writes a constant amount for each deletion, and leaves an idle disk alone.
func TestCostOfSavingMarks(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		const n = 200
		in := vfstest.NewInject(formatted(t, vfstest.NewMem()))
		s := openStore(t, in, testOptions())
		small(t, s, 1, n, 10)
		written := 0
		save := func() (operations int) {
			in.Record()
			s.eachDisk(s.SaveGarbageMarks)
			for _, op := range in.Log() {
				if written += op.Len; op.Kind == vfstest.OpSync || op.Name != savedMarksFile {
					t.Fatalf("saving does %v", op)
				}
			}
			return len(in.Log())
		}
		for id := dfs.ChunkID(1); id <= n; id++ {
			discardAll(t, s, 1, id)
			save()
		}
		s = reopenSaved(t, s)
		discardAll(t, s, 2, s.Discarded()...)
		if operations := save(); operations != 0 {
			t.Errorf("saving unchanged marks takes %d operations", operations)
		}
		for id := dfs.ChunkID(1); id <= n; id++ {
			must(t, s.Delete(id, 1))
			save()
		}
		b, err := vfs.ReadFile(in, savedMarksFile, dfs.MiB)
		if must(t, err); written > 2*n*savedMarkSize || len(b) != 0 || save() != 0 {
			t.Errorf("%d deletions have written %d bytes, of which %d are left", n, written, len(b))
		}
	})
}

// An error leaves the disk in service, and a later attempt saves all marks.
func TestSavingMarksFails(t *testing.T) {
	for _, fault := range []vfstest.Fault{{}, {Err: vfstest.NoSpace, Short: true}} {
		for step := range 3 {
			bubble.Test(t, func(t *testing.T) {
				in := vfstest.NewInject(formatted(t, vfstest.NewMem()))
				s := openStore(t, in, testOptions())
				small(t, s, 1, 3, 10)
				discardAll(t, s, 1, 1, 2)
				in.FailNth(in.Count()+step, fault)
				s.eachDisk(s.SaveGarbageMarks)
				discardAll(t, s, 1, 3)
				before := in.Count()
				if s.eachDisk(s.SaveGarbageMarks); in.Fired() != 1 || in.Count() != before || s.HasFailedDisk() {
					t.Errorf("after %d faults in step %d, the store has retried at once or failed the disk", in.Fired(), step)
				}
				time.Sleep(saveMarksBackoff)
				wantChunks(t, "the marks", reopenSaved(t, s).Discarded(), 1, 2, 3)
			})
		}
	}
}

func TestFailedDiskSavesNoMarks(t *testing.T) {
	in := vfstest.NewInject(formatted(t, vfstest.NewMem()))
	s := openStore(t, in, testOptions())
	small(t, s, 1, 1, 10)
	discardAll(t, s, 1, 1)
	_ = s.disks[0].markFailed("sync", dfserr.ErrDiskFailed)
	before := in.Count()
	if s.eachDisk(s.SaveGarbageMarks); in.Count() != before {
		t.Error("the store has used a failed disk")
	}
}

func TestHungSavingBlocksNobody(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		in := vfstest.NewInject(formatted(t, vfstest.NewMem()))
		s := openStore(t, in, testOptions())
		small(t, s, 1, 2, 10)
		discardAll(t, s, 1, 1)
		resume, saved := make(chan struct{}), make(chan struct{})
		in.FailNth(in.Count(), vfstest.Fault{Hang: resume})
		go func() { s.eachDisk(s.SaveGarbageMarks); close(saved) }()
		time.Sleep(time.Minute)
		discardAll(t, s, 1, 2)
		if u := s.Usage()[0]; u.Used != 0 {
			t.Errorf("%d bytes are in use", u.Used)
		}
		close(resume)
		<-saved
		wantChunks(t, "the marks", reopenSaved(t, s).Discarded(), 1, 2)
	})
}

func FuzzSavedMark(f *testing.F) {
	f.Add(appendSavedMark(nil, testChunk, 5))
	f.Fuzz(func(t *testing.T, b []byte) {
		if id, v, ok := decodeSavedMark(b); ok && !bytes.Equal(appendSavedMark(nil, id, v), b) {
			t.Errorf("%x decodes to chunk %v and version %d", b, id, v)
		}
	})
}
