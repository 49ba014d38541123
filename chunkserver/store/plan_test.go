package store

import (
	"bytes"
	"context"
	"fmt"
	"math/rand/v2"
	"os"
	"testing"

	"dfs/internal/dfs"
	"dfs/internal/dfserr"
	"dfs/internal/vfs"
	"dfs/internal/vfs/vfstest"
)

func osDisk(t testing.TB) *vfs.Disk {
	t.Helper()
	d, err := vfs.OS(t.TempDir())
	must(t, err)
	t.Cleanup(func() { must(t, d.Close()) })
	return formatted(t, d)
}

// follow reads what a plan from off on says, from the file, and verifies it.
func follow(f *os.File, p *Plan, off int64) ([]byte, error) {
	out := make([]byte, p.Len)
	at := off
	for _, e := range p.Extents {
		if e.Off < at || e.End > off+p.Len || e.Start > e.Off || e.Stop < e.End || len(e.CRCs) != dfs.BlockPieces(e.Start, e.Stop-e.Start) {
			return nil, fmt.Errorf("extent %+v in a plan for %d at %d", e, p.Len, off)
		}
		b := make([]byte, e.Stop-e.Start)
		if _, err := f.ReadAt(b, e.LogOff); err != nil {
			return nil, err
		}
		for i, crc := range dfs.BlockCRCs(e.Start, b) {
			if crc != e.CRCs[i] {
				return nil, dfserr.Errorf(dfserr.ErrCorrupt, "piece %d of %+v", i, e)
			}
		}
		copy(out[e.Off-off:], b[e.Off-e.Start:e.End-e.Start])
		at = e.End
	}
	return out, nil
}

func wantPlan(t *testing.T, r *Replica, off, n int64, want []byte) {
	t.Helper()
	p, err := r.Plan(off, n)
	must(t, err)
	f, err := r.OpenDirect(p.Log)
	must(t, err)
	defer f.Close()
	got, err := follow(f, p, off)
	must(t, err)
	want = want[min(off, int64(len(want))):min(off+n, int64(len(want)))]
	if !bytes.Equal(got, want) {
		t.Fatalf("plan for %d at %d gives %d bytes that differ from the %d written", n, off, len(got), len(want))
	}
}

// TestPlanIsRead: whatever was written, following a plan gives the same bytes as a read.
func TestPlanIsRead(t *testing.T) {
	s := openStore(t, osDisk(t), testOptions())
	r, err := s.Create(testChunk, 5)
	must(t, err)
	const size = 600 * dfs.KiB
	rng := rand.New(rand.NewPCG(1, 2))
	var model []byte
	for i := range 300 {
		off, n := rng.Int64N(size), 1+rng.Int64N(20*dfs.KiB)
		if i%3 == 0 {
			off, n = off/dfs.BlockSize*dfs.BlockSize, (1+rng.Int64N(16))*dfs.BlockSize
		}
		switch rng.IntN(12) {
		case 0:
			next(t, r, &Mutation{Kind: KindZero, Off: off, Len: n})
			if off < int64(len(model)) {
				clear(model[off:min(off+n, int64(len(model)))])
			}
		case 1:
			next(t, r, &Mutation{Kind: KindTruncate, Off: off})
			model = append(model[:min(off, int64(len(model)))], make([]byte, max(0, off-int64(len(model))))...)
		default:
			data := fill(byte(i), int(n))
			next(t, r, write(off, data))
			if grow := off + n - int64(len(model)); grow > 0 {
				model = append(model, make([]byte, grow)...)
			}
			copy(model[off:], data)
		}
		from := rng.Int64N(size)
		wantPlan(t, r, from, rng.Int64N(size), model)
		wantPlan(t, r, 0, size*2, model)
	}
	must(t, r.Compact(context.Background()))
	wantPlan(t, r, 0, size*2, model)
}

// TestPlanTrim: a trimmed plan equals the plan for the shorter range.
func TestPlanTrim(t *testing.T) {
	s := openStore(t, osDisk(t), testOptions())
	r, err := s.Create(testChunk, 5)
	must(t, err)
	next(t, r, write(100, fill(1, 9000)))
	next(t, r, write(20_000, fill(2, 10_000)))
	for n := int64(0); n < 31_000; n += 97 {
		long, err := r.Plan(50, 31_000)
		must(t, err)
		long.Trim(50, n)
		short, err := r.Plan(50, n)
		must(t, err)
		if got, want := fmt.Sprint(long.Len, long.Extents), fmt.Sprint(short.Len, short.Extents); got != want {
			t.Fatalf("cut to %d: %s, want %s", n, got, want)
		}
	}
}

// TestPlanIsBounded: a plan of a fragmented chunk ends early, and the next one goes on.
func TestPlanIsBounded(t *testing.T) {
	s := openStore(t, osDisk(t), testOptions())
	r, err := s.Create(testChunk, 5)
	must(t, err)
	const writes = MaxPlanExtents + 500
	model := make([]byte, 2*writes)
	for i := range int64(writes) {
		next(t, r, write(2*i, []byte{byte(i)}))
		model[2*i] = byte(i)
	}
	model = model[:2*writes-1]
	p, err := r.Plan(0, dfs.MiB)
	must(t, err)
	if len(p.Extents) != MaxPlanExtents || p.Len != 2*MaxPlanExtents {
		t.Fatalf("%d extents for %d bytes", len(p.Extents), p.Len)
	}
	wantPlan(t, r, 0, p.Len, model)
	wantPlan(t, r, p.Len, dfs.MiB, model)
}

// TestOpenDirect: a replaced or deleted log cannot be opened by its old id, and an open one keeps
// its bytes.
func TestOpenDirect(t *testing.T) {
	s := openStore(t, osDisk(t), testOptions())
	r, err := s.Create(testChunk, 5)
	must(t, err)
	next(t, r, write(0, fill(1, 50_000)))
	old, err := r.Plan(0, 50_000)
	must(t, err)
	f, err := r.OpenDirect(old.Log)
	must(t, err)
	defer f.Close()
	if _, err := f.WriteAt([]byte{1}, 0); err == nil {
		t.Fatal("the log can be written to")
	}
	next(t, r, write(0, fill(2, 50_000)))
	must(t, r.Compact(context.Background()))
	_, err = r.OpenDirect(old.Log)
	wantErr(t, err, dfserr.ErrNotExist)
	if got, err := follow(f, old, 0); err != nil || !bytes.Equal(got, fill(1, 50_000)) {
		t.Fatalf("the old plan in the old log: %v", err)
	}
	wantPlan(t, r, 0, 50_000, fill(2, 50_000))
	fresh, err := r.Plan(0, 50_000)
	must(t, err)
	if fresh.Log == old.Log {
		t.Fatal("a compacted log has the name of the old one")
	}
	must(t, s.Delete(testChunk, 5))
	_, err = r.OpenDirect(fresh.Log)
	wantErr(t, err, dfserr.ErrNotExist)
	_, err = r.Plan(0, 1)
	wantErr(t, err, dfserr.ErrNotExist)
}

// emptyLooking hides how full the machine's disk is, because a store does not preallocate on a disk
// that is nearly low on space.
type emptyLooking struct{ *vfs.Disk }

func (emptyLooking) Usage() (capacity, free int64, err error) {
	return 100 * dfs.GiB, 100 * dfs.GiB, nil
}

// TestPlanInPrealloc: a reader that opened the log before it had preallocation sees later writes
// into that space, even after the rest is trimmed.
func TestPlanInPrealloc(t *testing.T) {
	s := openStore(t, emptyLooking{osDisk(t)}, testOptions())
	r, err := s.Create(testChunk, 5)
	must(t, err)
	syncedAppends(t, r, 1)
	p, err := r.Plan(0, 1)
	must(t, err)
	f, err := r.OpenDirect(p.Log)
	must(t, err)
	defer f.Close()
	for i := range 50 {
		syncedAppends(t, r, 1)
		if i == 30 {
			s.eachDisk(s.TrimIdlePrealloc)
			s.eachDisk(s.TrimIdlePrealloc)
		}
		if hasPrealloc(r) == (i < preallocAfterSyncs-2 || i >= 30 && i < 30+preallocAfterSyncs) {
			t.Errorf("record %d: room is %v", i, hasPrealloc(r))
		}
		p, err := r.Plan(0, dfs.MiB)
		must(t, err)
		if got, err := follow(f, p, 0); err != nil || !bytes.Equal(got, readAll(t, r)) {
			t.Fatalf("record %d: the plan gives other bytes than a read (%v)", i, err)
		}
	}
}

// TestNoPlan: a disk whose descriptors cannot be passed reports that, and bad ranges have no plans.
func TestNoPlan(t *testing.T) {
	for name, fsys := range map[string]vfs.FS{"mem": formatted(t, vfstest.NewMem()), "inject": vfstest.NewInject(osDisk(t))} {
		t.Run(name, func(t *testing.T) {
			s := openStore(t, fsys, testOptions())
			r, err := s.Create(testChunk, 5)
			must(t, err)
			if r.CanOpenDirect() {
				t.Error("it hands its log out")
			}
			_, err = r.OpenDirect(1)
			wantErr(t, err, dfserr.ErrUnsupported)
			_, err = r.Plan(-1, 1)
			wantErr(t, err, dfserr.ErrInvalid)
		})
	}
}
