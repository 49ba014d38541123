package store

import (
	"bytes"
	"encoding/hex"
	"errors"
	"io"
	"maps"
	"math/rand/v2"
	"slices"
	"strings"
	"sync"
	"testing"

	"dfs/internal/dfs"
	"dfs/internal/dfserr"
	"dfs/internal/suite"
	"dfs/internal/vfs"
	"dfs/internal/vfs/vfstest"
)

// readAsOf returns the whole chunk as of an index.
func readAsOf(t testing.TB, r *Replica, asOf dfs.Index) ([]byte, error) {
	t.Helper()
	var out []byte
	for {
		res, err := r.ReadAsOf(asOf, int64(len(out)), dfs.FrameSize)
		if err != nil {
			return nil, err
		}
		if !slices.Equal(res.CRCs, dfs.BlockCRCs(int64(len(out)), res.Data)) {
			t.Fatalf("read as of %d at %d: wrong checksums", asOf, len(out))
		}
		out = append(out, res.Data...)
		res.Release()
		if int64(len(out)) == res.Length {
			return out, nil
		}
	}
}

func wantAsOf(t testing.TB, r *Replica, asOf dfs.Index, want []byte) {
	t.Helper()
	if got, err := readAsOf(t, r, asOf); err != nil || !bytes.Equal(got, want) {
		t.Fatalf("read as of %d: %d bytes, %v; want %d other bytes", asOf, len(got), err, len(want))
	}
}

func compactAll(t testing.TB, r *Replica) {
	t.Helper()
	must(t, r.SetCommitted(noLimit))
	must(t, r.Compact(t.Context()))
}

// pinnedReplica is a replica with snapshots, and what each of them must contain.
type pinnedReplica struct {
	t     *testing.T
	rng   *rand.Rand
	fsys  *vfstest.Crashable
	s     *Store
	r     *Replica
	m     *model
	index dfs.Index            // the last Raft index that was used
	taken map[dfs.Index][]byte // all snapshots, including the deleted ones
	pins  map[dfs.Index]bool   // those that exist
	lines bool                 // most mutations are short appends
	held  bool                 // the next mutation needs a new version
	lost  int                  // reads of deleted snapshots that have failed
}

func newPinnedReplica(t *testing.T, seed uint64) *pinnedReplica {
	h := &pinnedReplica{
		t: t, rng: rand.New(rand.NewPCG(seed, 43)), fsys: formatted(t, vfstest.NewCrashable()), m: newModel(),
		index: 10, taken: map[dfs.Index][]byte{}, pins: map[dfs.Index]bool{}, lines: seed%2 == 1,
	}
	h.s = openStore(t, h.fsys, testOptions())
	var err error
	h.r, err = h.s.Create(testChunk, dfs.Version(h.index))
	must(t, err)
	return h
}

func (h *pinnedReplica) snapshot() {
	h.index++
	h.taken[h.index], h.pins[h.index], h.held = bytes.Clone(h.m.data), true, true
}

func (h *pinnedReplica) configure() {
	h.index++
	must(h.t, h.r.SetVersion(dfs.Version(h.index), slices.Collect(maps.Keys(h.pins))...))
	h.held = false
}

func (h *pinnedReplica) mutate() {
	if h.held {
		h.configure()
	}
	for n := h.rng.IntN(40); h.lines && n > 0; n-- {
		line := write(int64(len(h.m.data)), fill(byte(n), 1+h.rng.IntN(200)))
		next(h.t, h.r, line)
		if h.m.apply(line); n%8 == 0 {
			must(h.t, h.r.Sync())
		}
	}
	if h.lines && h.rng.IntN(2) == 0 {
		return
	}
	mut := randomMutation(h.rng, 20_000)
	next(h.t, h.r, mut)
	h.m.apply(mut)
}

// lateTruncation takes a snapshot after the master has ordered a truncation, and before the replica
// has it.
func (h *pinnedReplica) lateTruncation() {
	h.index++
	mut := &Mutation{Kind: KindTruncate, Off: h.rng.Int64N(int64(len(h.m.data)) + 1), TruncVersion: dfs.Version(h.index)}
	h.m.apply(mut)
	h.snapshot()
	h.configure()
	next(h.t, h.r, mut)
}

func (h *pinnedReplica) reopen() {
	h.s = openStore(h.t, h.fsys, testOptions())
	h.r = replica(h.t, h.s, testChunk)
}

// step makes one random change.
func (h *pinnedReplica) step() {
	t, last := h.t, dfs.Seq(len(h.m.history)-1)
	switch h.rng.IntN(20) {
	case 0, 1, 2:
		h.snapshot()
	case 3, 4:
		if pins := slices.Sorted(maps.Keys(h.pins)); len(pins) > 0 {
			delete(h.pins, pins[h.rng.IntN(len(pins))])
			h.configure()
		}
	case 5:
		h.lateTruncation()
	case 6: // a mutation that never commits
		h.mutate()
		must(t, h.r.DropAfter(last))
		h.m.drop(last)
	case 7:
		must(t, h.r.SetCommitted(dfs.Seq(h.rng.IntN(int(last)+1))))
		must(t, h.r.Compact(t.Context()))
	case 8:
		compactAll(t, h.r)
		if n := h.r.open.x.garbage(); n > recordHeaderSize {
			t.Fatalf("%d bytes of garbage right after a compaction", n)
		}
	case 9:
		h.fsys = formatted(t, vfstest.NewCrashable())
		h.s = openStore(t, h.fsys, testOptions())
		var err error
		h.r, err = copyLog(t, h.r, h.s, 0, true)
		must(t, err)
	case 10:
		must(t, h.s.Close())
		h.reopen()
	case 11:
		must(t, h.r.Sync())
		h.s.Kill()
		h.fsys = h.fsys.Crash(h.rng)
		h.reopen()
	default:
		h.mutate()
	}
}

// check reads a snapshot. One that was deleted may be lost, but must not be wrong.
func (h *pinnedReplica) check(asOf dfs.Index) {
	got, err := readAsOf(h.t, h.r, asOf)
	if !h.pins[asOf] && errors.Is(err, dfserr.ErrStateLost) {
		h.lost++
		return
	}
	if err != nil || !bytes.Equal(got, h.taken[asOf]) {
		h.t.Fatalf("the snapshot at %d has changed (pinned: %v): %d bytes of %d, %v", asOf, h.pins[asOf], len(got), len(h.taken[asOf]), err)
	}
}

// TestSnapshotsNeverChange compares snapshots with a model across compactions, copies, rollbacks,
// restarts and power failures.
func TestSnapshotsNeverChange(t *testing.T) {
	lost := 0
	for seed := range suite.SeedRange(t, suite.Scale(t, 4, 16)) {
		h := newPinnedReplica(t, seed)
		for range 100 {
			h.step()
			wantAsOf(t, h.r, 0, h.m.data)
			if all := slices.Sorted(maps.Keys(h.taken)); len(all) > 0 {
				h.check(all[len(all)-1])
				h.check(all[h.rng.IntN(len(all))])
			}
		}
		for _, asOf := range slices.Sorted(maps.Keys(h.taken)) {
			h.check(asOf)
		}
		must(t, h.r.Verify(t.Context(), nil))
		lost += h.lost
	}
	if lost == 0 {
		t.Error("no state of a deleted snapshot was ever removed")
	}
}

// TestLayersKeepOnlyWhatDiffers overwrites 1% of a chunk after each of 24 snapshots.
func TestLayersKeepOnlyWhatDiffers(t *testing.T) {
	const size, blocks = 2 * dfs.MiB, 2 * dfs.MiB / dfs.BlockSize
	h := newPinnedReplica(t, 1)
	for off := int64(0); off < size; off += dfs.FrameSize {
		next(t, h.r, write(off, fill(1, dfs.FrameSize)))
	}
	for i := range 24 {
		h.snapshot()
		h.configure()
		for range blocks / 100 {
			next(t, h.r, write(h.rng.Int64N(blocks)*dfs.BlockSize, fill(byte(i), dfs.BlockSize)))
		}
	}
	compactAll(t, h.r)
	copied, err := copyLog(t, h.r, openStore(t, formatted(t, vfstest.NewMem()), testOptions()), 0, true)
	must(t, err)
	for _, r := range []*Replica{h.r, copied} {
		if n := state(t, r).DiskBytes; n < size*12/10 || n > size*13/10 {
			t.Errorf("the log has %d bytes for a chunk of %d", n, size)
		}
	}
	wantAsOf(t, copied, slices.Min(state(t, copied).Pins), bytes.Repeat(fill(1, dfs.FrameSize), 2))
}

// TestReleasedSpaceReturns: pinned bytes cause no compaction, and the release of their pin does.
func TestReleasedSpaceReturns(t *testing.T) {
	const size = 256 * dfs.KiB
	opts := testOptions()
	opts.NoCompaction = false
	fsys := formatted(t, vfstest.NewMem())
	s := openStore(t, fsys, opts)
	r, err := s.Create(testChunk, 1)
	must(t, err)
	pins := []dfs.Index{10, 20, 30}
	next(t, r, write(0, fill(0, size)))
	for i, pin := range pins {
		must(t, r.SetVersion(dfs.Version(pin+1), pins[:i+1]...))
		must(t, r.SetCommitted(next(t, r, write(0, fill(byte(pin), size)))))
	}
	if reclaimAll(s); state(t, r).BaseSeq != 0 {
		t.Error("a log without garbage was compacted")
	}
	must(t, s.Close()) // the footer must keep the counts
	s = openStore(t, fsys, opts)
	r = replica(t, s, testChunk)
	for i, left := range [][]dfs.Index{{10}, {}} {
		must(t, r.SetVersion(dfs.Version(40+i), left...))
		reclaimAll(s)
		if got, want := state(t, r).DiskBytes/size, int64(len(left)+1); got != want {
			t.Errorf("with pins %v the log has %d copies of the chunk, want %d", left, got, want)
		}
	}
	_, err = readAsOf(t, r, 30)
	wantErr(t, err, dfserr.ErrStateLost)
}

// TestReleaseDuringCompaction: the space of a pin that went while the log was being compacted did
// not return.
func TestReleaseDuringCompaction(t *testing.T) {
	const size = 64 * dfs.KiB
	opts := testOptions()
	opts.NoCompaction = false
	meanwhile, nonce := func() {}, opts.Nonce
	opts.Nonce = func() uint64 { meanwhile(); return nonce() } // a compaction asks for one after it has chosen the layers
	s := openStore(t, formatted(t, vfstest.NewMem()), opts)
	r, err := s.Create(testChunk, 1)
	must(t, err)
	pins := []dfs.Index{10, 20}
	next(t, r, write(0, fill(0, size)))
	for i, pin := range pins {
		must(t, r.SetVersion(dfs.Version(pin+1), pins[:i+1]...))
		must(t, r.SetCommitted(next(t, r, write(0, fill(byte(pin), size)))))
	}
	meanwhile = sync.OnceFunc(func() {
		if err := r.SetVersion(31); err != nil {
			t.Error(err)
		}
	})
	must(t, r.SetVersion(30, 20))
	reclaimAll(s)
	reclaimAll(s)
	if got := state(t, r).DiskBytes / size; got != 1 {
		t.Errorf("without pins the log has %d copies of the chunk", got)
	}
}

// TestLateMutationsNeedNoPin: a seed or truncation that is appended under a version above a
// snapshot is part of that snapshot, also after the log has forgotten the single mutations.
func TestLateMutationsNeedNoPin(t *testing.T) {
	seed := write(0, []byte("seed"))
	seed.Seed = true
	for name, late := range map[string]*Mutation{"seed": seed, "truncation": {Kind: KindTruncate, Off: 4, TruncVersion: 5}} {
		t.Run(name, func(t *testing.T) {
			fsys := formatted(t, vfstest.NewMem())
			s := openStore(t, fsys, testOptions())
			r, err := s.Create(testChunk, 1)
			must(t, err)
			if !late.Seed {
				next(t, r, write(0, []byte("seed and more")))
			}
			must(t, r.SetVersion(9))
			next(t, r, late)
			for range 2 {
				must(t, s.Close())
				s = openStore(t, fsys, testOptions())
				r = replica(t, s, testChunk)
				compactAll(t, r)
				wantAsOf(t, r, 7, []byte("seed"))
			}
		})
	}
}

// TestRepairOfLayers damages a block that only a snapshot needs, and one of the present. The other
// replica gets a snapshot and an overwrite during the repair.
func TestRepairOfLayers(t *testing.T) {
	old, present, later := bytes.Repeat([]byte("old."), 2048), bytes.Repeat([]byte("now."), 2048), fill(3, 8192)
	for _, compacted := range []bool{false, true} {
		fsys := formatted(t, vfstest.NewMem())
		var both []*Replica
		for _, disk := range []vfs.FS{fsys, formatted(t, vfstest.NewMem())} {
			r, err := openStore(t, disk, testOptions()).Create(testChunk, 1)
			must(t, err)
			next(t, r, write(0, old))
			must(t, r.SetVersion(11, 10))
			must(t, r.SetCommitted(next(t, r, write(0, present))))
			if both = append(both, r); compacted {
				compactAll(t, r)
			}
		}
		r, peer := both[0], both[1]
		must(t, fsys.Corrupt(chunkFile(testChunk), func(b []byte) { b[bytes.Index(b, old)] ^= 1 }))
		_, err := readAsOf(t, r, 10)
		wantErr(t, err, dfserr.ErrCorrupt)
		wantAsOf(t, r, 0, present)
		must(t, fsys.Corrupt(chunkFile(testChunk), func(b []byte) { b[bytes.Index(b, present)] ^= 1 }))
		must(t, r.Repair(t.Context(), func(asOf dfs.Index, off, n int64) ([]byte, error) {
			for _, each := range both {
				if state(t, each).Version == 11 {
					must(t, each.SetVersion(21, 10, 20))
					next(t, each, write(0, later))
				}
			}
			b, err := readAsOf(t, peer, asOf)
			return b[off : off+n], err
		}))
		must(t, r.Verify(t.Context(), nil))
		compactAll(t, r)
		wantAsOf(t, r, 10, old)
		wantAsOf(t, r, 20, present)
		wantAsOf(t, r, 0, later)
	}
}

// TestRepairGivesUpOnlyOldBytes damages bytes that no other replica has. They used to keep the log
// from being copied, although only a snapshot needed them.
func TestRepairGivesUpOnlyOldBytes(t *testing.T) {
	const off, size = 5000, 3 * dfs.BlockSize
	kept, damaged, later := fill(1, size), bytes.Repeat([]byte("old."), 25), bytes.Repeat([]byte("now."), 25)
	present := slices.Concat(kept[:off], later, kept[off+len(later):])
	fsys := formatted(t, vfstest.NewMem())
	s := openStore(t, fsys, testOptions())
	r, err := s.Create(testChunk, 1)
	must(t, err)
	next(t, r, write(0, kept))
	next(t, r, write(off, damaged)) // it shares its block with bytes that the present needs
	must(t, r.SetVersion(11, 10))
	must(t, r.SetCommitted(next(t, r, write(off, later))))
	flip := func(in []byte) {
		must(t, fsys.Corrupt(chunkFile(testChunk), func(b []byte) { b[bytes.Index(b, in[1:])-1] ^= 1 }))
	}
	repair := func(answer error) error {
		return r.Repair(t.Context(), func(dfs.Index, int64, int64) ([]byte, error) { return nil, answer })
	}
	flip(damaged)
	wantErr(t, repair(dfserr.ErrUnavailable), dfserr.ErrUnavailable)
	flip(later)
	wantErr(t, repair(dfserr.ErrStateLost), dfserr.ErrCorrupt)
	flip(later)
	must(t, repair(dfserr.ErrStateLost))

	compactAll(t, r)
	must(t, s.Close())
	r = replica(t, openStore(t, fsys, testOptions()), testChunk)
	copied, err := copyLog(t, r, openStore(t, formatted(t, vfstest.NewMem()), testOptions()), 0, true)
	must(t, err)
	for _, r := range []*Replica{r, copied} {
		_, err = r.ReadAsOf(10, off+10, 1)
		wantErr(t, err, dfserr.ErrStateLost)
		wantErr(t, r.CheckAsOf(10), dfserr.ErrStateLost)
		for _, span := range []dfs.Range{{Len: off}, {Off: off + 100, Len: size - off - 100}} {
			res, err := r.ReadAsOf(10, span.Off, span.Len)
			if err != nil || !bytes.Equal(res.Data, kept[span.Off:span.End()]) {
				t.Errorf("the snapshot has lost the intact range %v: %v", span, err)
			}
		}
		wantAsOf(t, r, 0, present)
		must(t, errors.Join(r.CheckAsOf(20), r.Verify(t.Context(), nil)))
		if state(t, r).Corrupt {
			t.Error("a read of lost bytes has marked the replica as corrupt")
		}
	}
}

// TestFirstPinAtEveryFault fails each disk operation of a disk's first pin, an overwrite and a
// compaction, and then cuts the power.
func TestFirstPinAtEveryFault(t *testing.T) {
	old := fill(1, 5000)
	for _, fault := range []vfstest.Fault{{Dead: true, Short: true}, {Err: vfstest.NoSpace}} {
		for n, fired := 0, true; fired; n++ {
			fsys := formatted(t, vfstest.NewCrashable())
			in := vfstest.NewInject(fsys)
			s := openStore(t, in, testOptions())
			r, err := s.Create(testChunk, 1)
			must(t, err)
			next(t, r, write(0, old))
			must(t, r.Sync())
			in.FailNthOf(n, func(op vfstest.Op) bool { return op.Kind.Mutates() }, fault)
			over := write(0, fill(2, 5000))
			over.Version, over.Seq = 11, 2
			if r.SetVersion(11, 10) == nil && r.Append(over) == nil && r.SetCommitted(2) == nil {
				_ = r.Compact(t.Context()) // it may fail at any step
			}
			fired = in.Fired() > 0
			s.Kill()
			fsys = fsys.Crash(rand.New(rand.NewPCG(uint64(n), 1)))
			r = replica(t, openStore(t, fsys, testOptions()), testChunk)
			wantAsOf(t, r, 10, old)
			identity, err := vfs.ReadFile(fsys, identityFile, dfs.KiB)
			must(t, err)
			got := state(t, r)
			if got.Version == 11 && (!slices.Equal(got.Pins, []dfs.Index{10}) || !strings.HasPrefix(string(identity), "dfs-chunkserver-disk 3\n")) {
				t.Fatalf("fault %d: version 11 has pins %v on the disk %q", n, got.Pins, identity)
			}
			if !fired && got.BaseSeq != 2 {
				t.Errorf("without a fault: %+v", got)
			}
		}
	}
}

// TestLayoutOnlyRises: a copy with pins raises the receiver's layout, and a pack does not lower it.
func TestLayoutOnlyRises(t *testing.T) {
	h := newPinnedReplica(t, 1)
	h.snapshot()
	h.mutate()
	fsys := formatted(t, vfstest.NewMem())
	opts := testOptions()
	opts.PackLeast = 1
	s := openStore(t, fsys, opts)
	_, err := copyLog(t, h.r, s, 0, true)
	must(t, err)
	must(t, s.Close())
	s = openStore(t, fsys, opts)
	s.packEachDisk(t.Context())
	r := replica(t, s, testChunk)
	wantAsOf(t, r, 11, nil)
	if _, layout, err := readIdentity(Disk{FS: fsys}); err != nil || layout != pinsLayout || !r.Packed() {
		t.Errorf("layout %d, packed: %v, %v", layout, r.Packed(), err)
	}
}

// TestGoldenLayers pins every byte of a log with pins, layers and a hole.
func TestGoldenLayers(t *testing.T) {
	fsys := formatted(t, vfstest.NewMem())
	s := openStore(t, fsys, testOptions())
	r, err := s.Create(testChunk, 5)
	must(t, err)
	next(t, r, write(0, []byte("in the snapshot")))
	must(t, r.SetVersion(8, 7))
	next(t, r, write(7, []byte("present")))
	next(t, r, &Mutation{Kind: KindZero, Len: 3})
	compactAll(t, r)
	must(t, s.Close())
	file, err := vfs.ReadFile(fsys, chunkFile(testChunk), dfs.MiB)
	must(t, err)
	golden(t, "layers.hex", []byte(hex.Dump(file)))

	// Once its pins are gone, a copy has only records that earlier releases know.
	r = replica(t, openStore(t, fsys, testOptions()), testChunk)
	must(t, r.SetVersion(9))
	src, err := r.open.newSource(0, true, false)
	must(t, err)
	defer src.close()
	for rec, _, err := src.next(); err != io.EOF; rec, _, err = src.next() {
		if must(t, err); rec.typ > recEnd {
			t.Errorf("a copy without pins has a record of type %d", rec.typ)
		}
	}
}
