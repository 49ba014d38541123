package store

import (
	"bytes"
	"math/rand/v2"
	"strings"
	"testing"

	"dfs/internal/bubble"
	"dfs/internal/dfs"
	"dfs/internal/dfserr"
	"dfs/internal/suite"
	"dfs/internal/vfs/vfstest"
)

// overwriter changes replicas in place.
type overwriter struct {
	s     *Store
	rng   *rand.Rand
	want  map[dfs.ChunkID][]byte
	wrote int64
}

// fillDisk makes n replicas of size bytes.
func fillDisk(t *testing.T, s *Store, n int, size int) *overwriter {
	t.Helper()
	o := &overwriter{s: s, rng: rand.New(rand.NewPCG(3, 4)), want: map[dfs.ChunkID][]byte{}}
	for id := dfs.ChunkID(1); id <= dfs.ChunkID(n); id++ {
		_, err := s.Create(id, 1)
		must(t, err)
		o.want[id] = make([]byte, size)
		for off := 0; off < size; off += dfs.FrameSize {
			must(t, o.write(t, id, off, fill(byte(id), min(dfs.FrameSize, size-off))))
		}
	}
	return o
}

func (o *overwriter) write(t *testing.T, id dfs.ChunkID, off int, data []byte) error {
	t.Helper()
	r := replica(t, o.s, id)
	st := state(t, r)
	m := write(int64(off), data)
	m.Version, m.Seq = st.Version, st.LastSeq+1
	err := r.Append(m)
	if err == nil {
		copy(o.want[id][off:], data)
		o.wrote += int64(len(data))
		must(t, r.SetCommitted(m.Seq))
	}
	return err
}

// overwrite changes 100,000 bytes at a random place.
func (o *overwriter) overwrite(t *testing.T) error {
	t.Helper()
	id := dfs.ChunkID(1 + o.rng.IntN(len(o.want)))
	return o.write(t, id, o.rng.IntN(len(o.want[id])-100_000), fill(byte(o.rng.Uint32()), 100_000))
}

func (o *overwriter) check(t *testing.T) {
	t.Helper()
	for id, want := range o.want {
		if !bytes.Equal(readAll(t, replica(t, o.s, id)), want) {
			t.Errorf("chunk %v has other bytes", id)
		}
	}
}

// TestOverwriteForEver overwrites replicas that take 80 % of the disk, as fast as possible. There
// is always space, and compactions write a few times as much as was overwritten.
func TestOverwriteForEver(t *testing.T) {
	suite.Long(t)
	bubble.Test(t, func(t *testing.T) {
		fsys := formatted(t, vfstest.NewMem())
		fsys.SetCapacity(50_000_000)
		in := vfstest.NewInject(fsys)
		opts := testOptions()
		opts.NoCompaction, opts.Reserve = false, 0
		o := fillDisk(t, openStore(t, in, opts), 20, 2_000_000)
		o.wrote = 0
		in.Record()
		for i := range 1_000 {
			if err := o.overwrite(t); err != nil {
				t.Fatalf("write %d: %v", i, err)
			}
		}
		compactions(o.s)
		copied := int64(0)
		for _, op := range in.Log() {
			if op.Kind == vfstest.OpWrite && strings.HasSuffix(op.Name, compactSuffix) {
				copied += int64(op.Len)
			}
		}
		t.Logf("%d MB overwritten, %d MB written by compactions", o.wrote/1_000_000, copied/1_000_000)
		if copied > 8*o.wrote {
			t.Errorf("compactions have written %d MB for %d MB", copied/1_000_000, o.wrote/1_000_000)
		}
		o.check(t)
		// Logs that have not been opened since the start are found too.
		o.s.Kill()
		o.s = openStore(t, fsys, opts)
		for i := range 300 {
			if err := o.overwrite(t); err != nil {
				t.Fatalf("write %d after a restart: %v", i, err)
			}
		}
		o.check(t)
	})
}

// TestNothingToReclaim: a disk that is full of live data refuses a write at once, and compacts no
// log in vain.
func TestNothingToReclaim(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		fsys := formatted(t, vfstest.NewMem())
		fsys.SetCapacity(30_000_000)
		in := vfstest.NewInject(fsys)
		opts := testOptions()
		opts.NoCompaction, opts.Reserve = false, 0
		o := fillDisk(t, openStore(t, in, opts), 13, 2_000_000)
		in.Record()
		var err error
		for i := 0; err == nil; i++ {
			data := fill(1, 100_000)
			o.want[1] = append(o.want[1], data...)
			err = o.write(t, 1, len(o.want[1])-len(data), data)
		}
		wantErr(t, err, dfserr.ErrNoSpace)
		for range 20 {
			wantErr(t, o.write(t, 1, 0, fill(1, dfs.FrameSize)), dfserr.ErrNoSpace)
		}
		compactions(o.s)
		for _, op := range in.Log() {
			if strings.HasSuffix(op.Name, compactSuffix) {
				t.Fatalf("a log without garbage was compacted: %v", op)
			}
		}
	})
}
