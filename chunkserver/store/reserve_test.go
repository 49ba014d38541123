package store

import (
	"errors"
	"testing"

	"dfs/internal/bubble"
	"dfs/internal/dfs"
	"dfs/internal/dfserr"
	"dfs/internal/vfs/vfstest"
)

// layeredChunk is the size of the chunks that rewriteAfter writes.
const layeredChunk = 512 * dfs.KiB

// rewriteAfter gives a replica the pins, and then overwrites its chunk.
func rewriteAfter(t *testing.T, r *Replica, pins []dfs.Index) error {
	t.Helper()
	st := state(t, r)
	m := write(0, fill(byte(len(pins)), layeredChunk))
	m.Version, m.Seq = st.Version+2, st.LastSeq+1
	must(t, r.SetVersion(m.Version, pins...))
	if err := r.Append(m); err != nil {
		return err
	}
	return r.SetCommitted(m.Seq)
}

// addLayers creates a replica, and rewrites it after each of n snapshots, or until the disk is
// full.
func addLayers(t *testing.T, s *Store, id dfs.ChunkID, n int) (r *Replica, pins []dfs.Index) {
	t.Helper()
	r, err := s.Create(id, 1)
	must(t, err)
	for err = rewriteAfter(t, r, nil); err == nil && len(pins) < n; err = rewriteAfter(t, r, pins) {
		pins = append(pins, dfs.Index(state(t, r).Version+1))
	}
	if !errors.Is(err, dfserr.ErrNoSpace) {
		must(t, err)
	}
	return r, pins
}

// smallDisk returns a disk of 24 MiB, and options whose reserve is two chunks.
func smallDisk(t *testing.T) (*vfstest.Mem, Options) {
	fsys := formatted(t, vfstest.NewMem())
	fsys.SetCapacity(24 * dfs.MiB)
	opts := testOptions()
	opts.NoCompaction, opts.Reserve = false, 2*layeredChunk
	return fsys, opts
}

// TestOneReleaseFreesAFullDisk: a log that was longer than the reserve could not be compacted.
func TestOneReleaseFreesAFullDisk(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		fsys, opts := smallDisk(t)
		s := openStore(t, fsys, opts)
		r, pins := addLayers(t, s, testChunk, 100)
		if len(pins) < 16 || len(pins) == 100 {
			t.Fatalf("the disk was full after %d snapshots", len(pins))
		}
		before := state(t, r)
		must(t, r.SetVersion(before.Version+1, pins[1:]...))
		reclaimAll(s)
		if freed := before.DiskBytes - state(t, r).DiskBytes; freed < layeredChunk*9/10 {
			t.Errorf("the release of one pin of %d has freed %d bytes", len(pins), freed)
		}
		must(t, rewriteAfter(t, r, pins[1:]))
		wantAsOf(t, r, pins[1], fill(1, layeredChunk))
	})
}

func TestReserveFollowsTheLongestLog(t *testing.T) {
	fsys, opts := smallDisk(t)
	opts.NoCompaction = true
	s := openStore(t, fsys, opts)
	want := func(when string, log int64) {
		t.Helper()
		_, free, err := fsys.Usage()
		must(t, err)
		got, most := free+s.disks[0].reclaimable()+s.Usage()[0].Dead-s.Usage()[0].Free, max(opts.Reserve, log+log/8+dfs.FrameSize+opts.Reserve/8)
		if got < max(log, opts.Reserve) || got > most {
			t.Errorf("%s, %d bytes are reserved for a log of %d", when, got, log)
		}
	}
	addLayers(t, s, 1, 11)
	addLayers(t, s, 2, 5)
	want("after writes", 12*layeredChunk)
	s.Kill()
	s = openStore(t, fsys, opts)
	if want("after a restart", 12*layeredChunk); len(s.open) > 0 {
		t.Error("logs were opened")
	}
	must(t, s.Discard(1, 100, 0))
	want("with the longest log discarded", 6*layeredChunk)
	long := replica(t, s, 1)
	must(t, long.SetVersion(101))
	want("with that log revived", 12*layeredChunk)
	compactAll(t, long)
	want("after its compaction", 6*layeredChunk)
	must(t, s.Delete(2, 100))
	must(t, s.Delete(1, 101))
	want("without logs", 0)
}

// TestCompactionUsesOnlyTheReserve: writers must not find the disk full because a long log is being
// rewritten in the space that was reserved for it.
func TestCompactionUsesOnlyTheReserve(t *testing.T) {
	mem, opts := smallDisk(t)
	opts.NoCompaction = true
	fsys := vfstest.NewInject(mem)
	s := openStore(t, fsys, opts)
	r, _ := addLayers(t, s, testChunk, 17)
	before, during := s.Usage()[0].Free, int64(-1)
	fsys.SetFaults(func(op vfstest.Op) *vfstest.Fault {
		if op.Kind == vfstest.OpRename {
			_, free, _ := mem.Usage()
			during = free - s.disks[0].reserved()
		}
		return nil
	})
	compactAll(t, r)
	if after := s.Usage()[0].Free; during < before-opts.Reserve || after > before+layeredChunk {
		t.Errorf("%d bytes were free before the compaction, %d at its end, and %d after it", before, during, after)
	}
}

// TestCopyNeedsRoomForItsRewrite: a disk accepts no log that it could never compact.
func TestCopyNeedsRoomForItsRewrite(t *testing.T) {
	source, _ := addLayers(t, openStore(t, formatted(t, vfstest.NewMem()), testOptions()), testChunk, 29)
	fsys, opts := smallDisk(t)
	_, err := copyLog(t, source, openStore(t, fsys, opts), 0, true)
	wantErr(t, err, dfserr.ErrNoSpace)
}

// TestCopyReplacesALogOnAFullDisk: an outdated replica kept its own replacement off its disk.
func TestCopyReplacesALogOnAFullDisk(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		fsys, opts := smallDisk(t)
		s := openStore(t, fsys, opts)
		_, pins := addLayers(t, s, testChunk, 100)
		source, pins := addLayers(t, openStore(t, formatted(t, vfstest.NewMem()), testOptions()), testChunk, len(pins)+4)
		_, err := copyLog(t, source, s, 0, true)
		wantErr(t, err, dfserr.ErrNoSpace)
		must(t, source.SetVersion(1000, pins[7:]...))
		r, err := copyLog(t, source, s, 0, true)
		must(t, err)
		wantAsOf(t, r, pins[7], fill(7, layeredChunk))
		if d := s.disks[0]; d.lent != 0 || d.borrowed.Load() != 0 {
			t.Errorf("%d bytes of the reserve are still lent, and %d used", d.lent, d.borrowed.Load())
		}
	})
}
