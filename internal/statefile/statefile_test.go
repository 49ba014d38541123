package statefile

import (
	"bytes"
	"errors"
	"maps"
	"testing"

	"pgregory.net/rapid"

	"dfs/internal/dfserr"
)

var pairs = Kind{Number: 1, Values: 1}

func created(t *testing.T) *File {
	t.Helper()
	f, err := Create()
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { f.Descriptor().Close() })
	return f
}

// Each successor finds exactly the records that exist, and can go on changing them.
func TestSuccessorsFindTheRecords(t *testing.T) {
	empty := created(t).Bytes()
	rapid.Check(t, func(t *rapid.T) {
		kind := Kind{Number: 2, Values: rapid.Uint32Range(1, 3000).Draw(t, "values")}
		f, err := FromBytes(empty)
		if err != nil {
			t.Fatal(err)
		}
		want, next, last := map[uint64]uint64{}, uint64(0), int(kind.Values-1)
		pick := func(t *rapid.T) Record {
			if len(want) == 0 {
				t.Skip()
			}
			all := f.Table(kind).Records()
			return all[rapid.IntRange(0, len(all)-1).Draw(t, "record")]
		}
		t.Repeat(map[string]func(*rapid.T){
			"add": func(*rapid.T) {
				next++
				f.Table(kind).Add(next)
				f.Table(pairs).Add(next, next)
				want[next] = 0
			},
			"set": func(t *rapid.T) {
				r := pick(t)
				r.Set(last, next)
				want[r.Key()] = next
			},
			"remove": func(t *rapid.T) {
				r := pick(t)
				delete(want, r.Key())
				f.Table(kind).Remove(r)
			},
			"succeed": func(t *rapid.T) {
				if f, err = FromBytes(f.Bytes()); err != nil {
					t.Fatal(err)
				}
			},
			"": func(t *rapid.T) {
				got := map[uint64]uint64{}
				for _, r := range f.Table(kind).Records() {
					got[r.Key()] = r.Get(last)
				}
				if !maps.Equal(got, want) {
					t.Fatalf("the table has %v, want %v", got, want)
				}
			},
		})
	})
}

func TestAnotherMappingSeesTheRecords(t *testing.T) {
	const n = 100_000
	f := created(t)
	for i := range uint64(n) {
		f.Table(pairs).Add(i+1, 2*(i+1))
	}
	if size := f.Size(); size > 18*n {
		t.Errorf("%d records of 16 bytes take %d bytes", n, size)
	}
	again, err := Open(f.Descriptor())
	if err != nil {
		t.Fatal(err)
	}
	defer again.Unmap()
	all := again.Table(pairs).Records()
	if len(all) != n {
		t.Fatalf("found %d records, want %d", len(all), n)
	}
	for _, r := range all {
		if r.Get(0) != 2*r.Key() {
			t.Fatalf("record %d has the value %d", r.Key(), r.Get(0))
		}
	}
}

func TestStringsOfBytes(t *testing.T) {
	table := created(t).Table(Kind{Number: 3, Values: 3})
	rapid.Check(t, func(t *rapid.T) {
		want := rapid.SliceOf(rapid.Byte()).Draw(t, "bytes")
		table.SetBytes(want)
		if got := table.Bytes(); !bytes.Equal(got, want) {
			t.Fatalf("got %x, want %x", got, want)
		}
	})
}

func TestOtherVersionsAreRefused(t *testing.T) {
	f := created(t)
	f.header[wordVersion].Store(Version + 1)
	if _, err := Open(f.Descriptor()); !errors.Is(err, dfserr.ErrUnsupported) {
		t.Errorf("Open of a newer version: %v", err)
	}
	if _, err := FromBytes(make([]byte, segmentBytes)); !errors.Is(err, dfserr.ErrUnsupported) {
		t.Errorf("a file of zeros: %v", err)
	}
}

func TestAFileThatCannotGrowIsIncomplete(t *testing.T) {
	f := created(t)
	defer f.Unmap()
	if err := f.Descriptor().Close(); err != nil {
		t.Fatal(err)
	}
	r := f.Table(pairs).Add(1, 2)
	r.Set(0, 1)
	f.Table(pairs).Remove(r)
	if !r.IsZero() || !f.Incomplete() {
		t.Errorf("Add returned %v, and Incomplete is %v", r, f.Incomplete())
	}
}
