package store

import (
	"maps"
	"slices"
	"testing"
	"time"

	"dfs/internal/bubble"
	"dfs/internal/dfs"
	"dfs/internal/dfserr"
	"dfs/internal/vfs/vfstest"
)

// TestReleasedSpaceReturnsAfterARestart: the queue of compactions was only in memory.
func TestReleasedSpaceReturnsAfterARestart(t *testing.T) {
	for _, how := range []string{"clean stop", "kill", "power failure"} {
		t.Run(how, func(t *testing.T) {
			bubble.Test(t, func(t *testing.T) {
				fsys, opts := formatted(t, vfstest.NewCrashable()), testOptions()
				s := openStore(t, fsys, opts)
				for id, left := range []int{0, 1, 2} {
					r, pins := addLayers(t, s, dfs.ChunkID(id+1), 2)
					must(t, r.SetVersion(100, pins[:left]...))
					must(t, r.Sync())
				}
				if how == "clean stop" {
					must(t, s.Close())
				}
				if s.Kill(); how == "power failure" {
					fsys = fsys.CrashKeepNothing()
				}
				opts.NoCompaction = false
				s = openStore(t, fsys, opts)
				if s.eachDisk(s.FindReleased); (s.Usage()[0].Dead+4*dfs.BlockSize)/layeredChunk != 3 {
					t.Errorf("three released states have %d dead bytes", s.Usage()[0].Dead)
				}
				reclaimAll(s)
				if st := state(t, replica(t, s, 1)); st.DiskBytes/layeredChunk != 1 || state(t, replica(t, s, 3)).BaseSeq != 0 {
					t.Errorf("the log without pins has %d bytes, or that with all pins was compacted", st.DiskBytes)
				}
			})
		})
	}
}

// The count of dead bytes stays exact, whichever snapshots are deleted, and also across a restart.
func TestReleasedBytesAreCountedExactly(t *testing.T) {
	opts, recounts := testOptions(), 0
	opts.NoCompaction = false
	for seed := range uint64(20) {
		h := newPinnedReplica(t, seed)
		for range 30 {
			h.mutate()
			h.mutate()
			h.snapshot()
		}
		h.configure()
		must(t, h.r.SetCommitted(state(t, h.r).LastSeq))
		must(t, h.s.Close())
		h.s = openStore(t, h.fsys, opts)
		for len(h.pins) > 0 {
			h.r = replica(t, h.s, testChunk)
			pins := slices.Sorted(maps.Keys(h.pins))
			delete(h.pins, pins[h.rng.IntN(len(pins))])
			h.configure()
			want, err := h.r.Retained()
			must(t, err)
			if got := h.r.open.x.retained; got < want.Total {
				t.Fatalf("seed %d: %d bytes count as retained before the recount, of %d", seed, got, want.Total)
			} else if got > want.Total {
				recounts++
			}
			h.r.closeUnused()
			h.s.eachDisk(h.s.FindReleased)
			h.r.closeUnused()
			if state(t, h.r); h.r.open.x.retained != want.Total {
				t.Fatalf("seed %d: %d bytes count as retained, want %d", seed, h.r.open.x.retained, want.Total)
			}
		}
	}
	if recounts == 0 {
		t.Error("no release needed a recount")
	}
}

// A recount scans the log without a lock, and must allow for what happens meanwhile.
func TestLogChangesDuringARecount(t *testing.T) {
	for _, change := range []string{"write", "release"} {
		t.Run(change, func(t *testing.T) {
			bubble.Test(t, func(t *testing.T) {
				in := vfstest.NewInject(memOf(t, dfs.GiB))
				s := openStore(t, in, compacting())
				r, pins := addLayers(t, s, testChunk, 2)
				must(t, r.SetVersion(100, pins[0], pins[1], 99))
				next(t, r, write(0, fill(7, dfs.BlockSize)))
				must(t, r.SetVersion(101, pins[0], 99))
				in.SetFaults(func(vfstest.Op) *vfstest.Fault { return delayed(time.Minute) })
				go s.eachDisk(s.FindReleased)
				time.Sleep(time.Second)
				if in.SetFaults(nil); change == "write" {
					next(t, r, write(dfs.BlockSize, fill(8, dfs.BlockSize)))
				} else {
					must(t, r.SetVersion(102, pins[0]))
				}
				time.Sleep(time.Minute)
				s.eachDisk(s.FindReleased)
				want, err := r.Retained()
				if must(t, err); r.open.x.retained != want.Total {
					t.Errorf("%d bytes count as retained, want %d", r.open.x.retained, want.Total)
				}
			})
		})
	}
}

// TestReleaseKeepsTheVersion releases pins of a replica that has left its configuration.
func TestReleaseKeepsTheVersion(t *testing.T) {
	fsys, opts := formatted(t, vfstest.NewMem()), testOptions()
	opts.NoCompaction = false
	s := openStore(t, fsys, opts)
	r, pins := addLayers(t, s, testChunk, 3)
	version := state(t, r).Version
	must(t, r.Release(version, nil)) // a list from the replica's own version, or an earlier one, may lack pins
	must(t, r.Release(version-1, nil))
	if got := state(t, r).Pins; !slices.Equal(got, pins) {
		t.Fatalf("outdated lists have left the pins %v of %v", got, pins)
	}
	later := dfs.Index(version + 5)
	must(t, r.Release(version+10, []dfs.Index{pins[1], later}))
	reclaimAll(s)
	s.Kill()
	r = replica(t, openStore(t, fsys, opts), testChunk)
	if st := state(t, r); st.Version != version || st.DiskBytes/layeredChunk != 2 {
		t.Errorf("the replica has version %d and %d bytes; want version %d and two copies of the chunk", st.Version, st.DiskBytes, version)
	}
	wantAsOf(t, r, pins[1], fill(1, layeredChunk))
	wantAsOf(t, r, later, fill(3, layeredChunk))
	_, err := readAsOf(t, r, pins[0])
	wantErr(t, err, dfserr.ErrStateLost)
}
