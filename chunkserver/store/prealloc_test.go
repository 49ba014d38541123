package store

import (
	"bytes"
	"math/rand/v2"
	"os"
	"testing"

	"dfs/internal/dfs"
	"dfs/internal/suite"
	"dfs/internal/vfs"
	"dfs/internal/vfs/vfstest"
)

func hasPrealloc(r *Replica) bool { return r.open.preallocEnd > r.open.x.end }

// syncedAppends appends n records of 1,000 bytes, each of them synced.
func syncedAppends(t testing.TB, r *Replica, n int) {
	t.Helper()
	for range n {
		next(t, r, write(state(t, r).Length, fill(byte(n), 1_000)))
		must(t, r.Sync())
	}
}

func fileSize(t testing.TB, fsys vfs.FS) int64 {
	t.Helper()
	info, err := fsys.Stat(chunkFile(testChunk))
	must(t, err)
	return info.Size()
}

// TestPrealloc follows the size of a log's file. It is constant across small synced appends, is at
// most twice what was appended, counts as used, and shrinks to the log's length at close.
func TestPrealloc(t *testing.T) {
	fsys := formatted(t, vfstest.NewMem())
	s := openStore(t, fsys, testOptions())
	r, err := s.Create(testChunk, 1)
	must(t, err)
	grown, last := 0, int64(0)
	for i := range 1_000 {
		syncedAppends(t, r, 1)
		size := fileSize(t, fsys)
		if size != last {
			grown++
		}
		last = size
		if used := s.disks[0].used.Load(); used != size || state(t, r).DiskBytes != size {
			t.Fatalf("sync %d: the file has %d bytes, %d are counted", i, size, used)
		}
		if end := r.open.x.end; size > end+min(end, maxPrealloc)+zeroPage {
			t.Fatalf("sync %d: the log has %d bytes, the file %d", i, end, size)
		}
	}
	if grown > 20 {
		t.Errorf("the file grew with %d of 1000 syncs", grown)
	}
	want := readAll(t, r)
	must(t, r.Verify(t.Context(), nil))
	must(t, s.Close())
	s = openStore(t, fsys, testOptions())
	r = replica(t, s, testChunk)
	if got := readAll(t, r); !bytes.Equal(got, want) || !r.open.footer {
		t.Errorf("after closing: %d bytes of %d, footer %v", len(got), len(want), r.open.footer)
	}
}

// TestNoPrealloc: a log that is not synced after every small append gets no preallocation.
func TestNoPrealloc(t *testing.T) {
	for name, write := range map[string]func(r *Replica){
		"never synced": func(r *Replica) {
			for range 100 {
				next(t, r, write(0, fill(1, 1_000)))
			}
		},
		"synced rarely": func(r *Replica) { syncedAppends(t, r, preallocAfterSyncs-1) },
		"synced after much": func(r *Replica) {
			for range 2 * preallocAfterSyncs {
				next(t, r, write(0, fill(1, maxSmallSync)))
				must(t, r.Sync())
			}
		},
	} {
		t.Run(name, func(t *testing.T) {
			fsys := formatted(t, vfstest.NewMem())
			r, err := openStore(t, fsys, testOptions()).Create(testChunk, 1)
			must(t, err)
			write(r)
			if size := fileSize(t, fsys); size != r.open.x.end {
				t.Errorf("the log has %d bytes, the file %d", r.open.x.end, size)
			}
		})
	}
}

// TestTrimIdlePrealloc: a log that is synced between the calls keeps its preallocation. Another
// loses it, and later gets it again.
func TestTrimIdlePrealloc(t *testing.T) {
	fsys := formatted(t, vfstest.NewMem())
	s := openStore(t, fsys, testOptions())
	r, err := s.Create(testChunk, 1)
	must(t, err)
	for range 3 {
		syncedAppends(t, r, preallocAfterSyncs)
		for range 3 {
			s.eachDisk(s.TrimIdlePrealloc)
			syncedAppends(t, r, 1)
			if !hasPrealloc(r) {
				t.Fatal("a log in use lost its room")
			}
		}
		s.eachDisk(s.TrimIdlePrealloc)
		s.eachDisk(s.TrimIdlePrealloc)
		if size := fileSize(t, fsys); hasPrealloc(r) || size != r.open.x.end || s.disks[0].used.Load() != size {
			t.Fatalf("the idle log has %d bytes, its file %d, of which %d are counted", r.open.x.end, size, s.disks[0].used.Load())
		}
	}
}

// TestNoSpaceForPrealloc: syncs work without preallocation when there is no space for it.
func TestNoSpaceForPrealloc(t *testing.T) {
	fsys := formatted(t, vfstest.NewMem())
	s := openStore(t, fsys, testOptions())
	r, err := s.Create(testChunk, 1)
	must(t, err)
	next(t, r, write(0, fill(1, 40_000)))
	must(t, r.Sync())
	_, free, err := fsys.Usage()
	must(t, err)
	fsys.SetCapacity(1<<40 - free + 30_000) // what is used, and less than a log of this length gets
	syncedAppends(t, r, 3*preallocAfterSyncs)
	if size := fileSize(t, fsys); size != r.open.x.end {
		t.Errorf("the log has %d bytes, the file %d", r.open.x.end, size)
	}
	if u := s.Usage()[0]; u.Failed != nil {
		t.Errorf("disk condemned: %v", u.Failed)
	}
}

// TestCrashInPrealloc cuts the power on a log that is mostly synced after each little change, three
// times over. What was synced is there, what is there is right, and both ends that such a log can
// have are met: zeros, and a record in them that did not arrive whole.
func TestCrashInPrealloc(t *testing.T) {
	suite.Long(t)
	blank, torn := 0, 0
	for seed := range suite.SeedRange(t, 200) {
		rng := rand.New(rand.NewPCG(seed, 5))
		fsys := formattedDisk(t)
		m, synced := newModel(), dfs.Seq(0)
		s := openStore(t, fsys, testOptions())
		r, err := s.Create(testChunk, 1)
		must(t, err)
		must(t, r.Sync())
		for range 3 {
			for range preallocAfterSyncs + rng.IntN(20) {
				mut := randomMutation(rng, 3_000)
				mut.Writer = 0
				seq := next(t, r, mut)
				m.apply(mut)
				if rng.IntN(4) > 0 {
					must(t, r.Sync())
					synced = seq
				}
			}
			fsys = fsys.Crash(rng)
			f, err := fsys.OpenFile(chunkFile(testChunk), os.O_RDONLY, 0)
			must(t, err)
			rec, err := recoverLog(f, testCluster, testChunk)
			must(t, err)
			must(t, f.Close())
			if rec.zeroTail {
				blank++
			} else if rec.tornAt >= 0 && rec.tornAt < fileSize(t, fsys)-zeroPage {
				torn++
			}
			s.Kill()
			s = openStore(t, fsys, testOptions())
			r = replica(t, s, testChunk)
			st := state(t, r)
			if st.Corrupt || st.LastSeq < synced || int(st.LastSeq) >= len(m.history) || !bytes.Equal(readAll(t, r), m.history[st.LastSeq]) {
				t.Fatalf("seed %d: %d mutations were synced; afterwards: %+v", seed, synced, st)
			}
			if size := fileSize(t, fsys); size != r.open.x.end {
				t.Fatalf("seed %d: the log has %d bytes, the file %d", seed, r.open.x.end, size)
			}
			m.drop(st.LastSeq)
		}
		s.Kill()
	}
	if blank < 50 || torn < 10 {
		t.Errorf("%d logs ended with zeros, %d with a torn record and zeros", blank, torn)
	}
}
