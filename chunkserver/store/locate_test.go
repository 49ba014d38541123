package store

import (
	"bytes"
	"maps"
	"math/rand/v2"
	"slices"
	"sync"
	"sync/atomic"
	"testing"

	"dfs/internal/dfs"
	"dfs/internal/suite"
	"dfs/internal/vfs"
	"dfs/internal/vfs/vfstest"
)

// countReads returns a file system that adds the bytes of each read to n.
func countReads(inner vfs.FS, n *atomic.Int64) vfs.FS {
	fsys := vfstest.NewInject(inner)
	fsys.SetFaults(func(op vfstest.Op) *vfstest.Fault {
		if op.Kind == vfstest.OpRead {
			n.Add(int64(op.Len))
		}
		return nil
	})
	return fsys
}

// hourly is a replica that gets random writes of one block after each snapshot.
type hourly struct {
	r     *Replica
	rng   *rand.Rand
	data  []byte
	pins  []dfs.Index
	first map[dfs.Index][]byte // the first block in each snapshot
}

func newHourly(t *testing.T, s *Store, id dfs.ChunkID, size int) *hourly {
	t.Helper()
	r, err := s.Create(id, 1)
	must(t, err)
	h := &hourly{r: r, rng: rand.New(rand.NewPCG(1, 2)), data: fill(0, size), first: map[dfs.Index][]byte{}}
	for off := 0; off < size; off += dfs.FrameSize {
		next(t, r, write(int64(off), h.data[off:min(size, off+dfs.FrameSize)]))
	}
	return h
}

// hour takes a snapshot, and then writes the first block and others, n in all.
func (h *hourly) hour(t *testing.T, n int) dfs.Index {
	t.Helper()
	pin := dfs.Index(2 + 2*len(h.pins))
	h.pins, h.first[pin] = append(h.pins, pin), bytes.Clone(h.data[:dfs.BlockSize])
	must(t, h.r.SetVersion(dfs.Version(pin+1), h.pins...))
	seq := state(t, h.r).LastSeq
	for i := range n {
		off := min(i, 1) * h.rng.IntN(len(h.data)/dfs.BlockSize) * dfs.BlockSize
		m := write(int64(off), fill(byte(h.rng.Uint32()), dfs.BlockSize))
		seq++
		m.Version, m.Seq = dfs.Version(pin+1), seq
		must(t, h.r.Append(m))
		copy(h.data[off:], m.Data[0])
	}
	must(t, h.r.SetCommitted(seq))
	return pin
}

func (h *hourly) check(t *testing.T, pin dfs.Index) {
	t.Helper()
	res, err := h.r.ReadAsOf(pin, 0, dfs.BlockSize)
	must(t, err)
	defer res.Release()
	if !bytes.Equal(res.Data, h.first[pin]) {
		t.Fatalf("the snapshot at %d has other bytes", pin)
	}
}

// TestSnapshotsShareOneScan: a small read of each snapshot scanned the log from its start. At full
// scale this is a week of hourly snapshots.
func TestSnapshotsShareOneScan(t *testing.T) {
	size, hours, writes := suite.Scale(t, 1, 32)*dfs.MiB, suite.Scale(t, 24, 168), suite.Scale(t, 64, 256)
	var read atomic.Int64
	s := openStore(t, countReads(formatted(t, vfstest.NewMem()), &read), testOptions())
	h := newHourly(t, s, testChunk, size)
	for range hours {
		h.hour(t, writes)
	}
	for _, order := range []string{"random", "ascending, after a compaction"} {
		indexes := h.rng.Perm(hours)
		if order != "random" {
			compactAll(t, h.r)
			for i := range indexes {
				indexes[i] = i
			}
		}
		read.Store(0)
		for _, i := range indexes {
			h.check(t, h.pins[i])
		}
		log := state(t, h.r).DiskBytes
		t.Logf("%s: %d KiB were read from a log of %d KiB", order, read.Load()/dfs.KiB, log/dfs.KiB)
		if read.Load() > log {
			t.Errorf("%s: the reads took more than one scan", order)
		}
	}
	pin := h.hour(t, writes)
	read.Store(0)
	if h.check(t, pin); read.Load() > int64(3*writes*dfs.BlockSize) {
		t.Errorf("a new snapshot took %d bytes of reads, which is more than the log has grown", read.Load())
	}
}

func TestTimelinesAreBounded(t *testing.T) {
	s := openStore(t, formatted(t, vfstest.NewMem()), testOptions())
	c := &s.timelines
	var all []*hourly
	for id := range dfs.ChunkID(6) {
		h := newHourly(t, s, id+1, 64*dfs.KiB)
		h.check(t, h.hour(t, 2))
		if all = append(all, h); id == 2 {
			c.limit = c.memory
		}
	}
	if c.byLog.Len() != 3 || c.memory > c.limit {
		t.Errorf("%d timelines take %d bytes, and the limit is %d", c.byLog.Len(), c.memory, c.limit)
	}
	for _, h := range all {
		h.check(t, h.pins[0])
	}
	compactAll(t, all[5].r)
	must(t, s.Delete(5, 100))
	if c.byLog.Len() != 1 {
		t.Errorf("%d timelines are left after one log of three was replaced and one deleted", c.byLog.Len())
	}
}

// TestRangesOfSnapshots reads parts of snapshots, where TestSnapshotsNeverChange reads them whole.
func TestRangesOfSnapshots(t *testing.T) {
	h := newPinnedReplica(t, 7)
	for range 200 {
		h.step()
		for _, pin := range slices.Sorted(maps.Keys(h.pins)) {
			want, off, n := h.taken[pin], h.rng.IntN(30_000), h.rng.IntN(9000)
			res, err := h.r.ReadAsOf(pin, int64(off), int64(n))
			must(t, err)
			if !bytes.Equal(res.Data, want[min(off, len(want)):min(off+n, len(want))]) {
				t.Fatalf("the snapshot at %d has other bytes in %d+%d", pin, off, n)
			}
			res.Release()
		}
	}
}

// TestSnapshotReadsDuringChanges reads a snapshot while its timeline grows and is discarded.
func TestSnapshotReadsDuringChanges(t *testing.T) {
	h := newHourly(t, openStore(t, formatted(t, vfstest.NewMem()), testOptions()), testChunk, 64*dfs.KiB)
	want := bytes.Clone(h.data)
	pin := h.hour(t, 4)
	var done atomic.Bool
	var wg sync.WaitGroup
	defer wg.Wait()
	defer done.Store(true)
	for range 2 {
		wg.Go(func() {
			for !done.Load() {
				_, measureErr := h.r.Retained()
				if got, err := readAsOf(t, h.r, pin); err != nil || measureErr != nil || !bytes.Equal(got, want) {
					t.Errorf("the snapshot has %d other bytes: %v, %v", len(got), err, measureErr)
					return
				}
			}
		})
	}
	for i := range 40 {
		if h.check(t, h.hour(t, 4)); i%5 == 0 {
			compactAll(t, h.r)
		}
	}
}
