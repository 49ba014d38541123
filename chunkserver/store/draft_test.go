package store

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"
	"testing/synctest"

	"dfs/internal/bubble"
	"dfs/internal/dfs"
	"dfs/internal/dfserr"
	"dfs/internal/suite"
	"dfs/internal/vfs"
	"dfs/internal/vfs/vfstest"
)

const testStripe = dfs.StripeBit | 0x42

// complete adds data to a draft in several records, and commits it.
func complete(d *Draft, data []byte) error {
	defer d.Abort()
	for part := range slices.Chunk(data, 2*dfs.BlockSize) {
		if err := d.Add([][]byte{part[:1], part[1:]}, dfs.BlockCRCs(0, part)); err != nil {
			return err
		}
	}
	if err := d.Seal(context.Background()); err != nil {
		return err
	}
	_, err := d.Commit()
	return err
}

func storeFragment(s *Store, id dfs.ChunkID, version dfs.Version, data []byte, useReserve bool) error {
	d, err := s.DraftFragment(context.Background(), id, version, int64(len(data)), useReserve)
	if err != nil {
		return err
	}
	return complete(d, data)
}

func storeDecoded(s *Store, image Image, version dfs.Version, data []byte, pins ...dfs.Index) error {
	image.Version = version
	d, err := s.DraftReplica(context.Background(), testChunk, image, pins)
	if err != nil {
		return err
	}
	return complete(d, data)
}

// codedOriginal returns the image and the bytes of a log with a request of writer 7, and a last
// mutation whose effective version, 6, is below its own, 8.
func codedOriginal(t *testing.T) (Image, []byte) {
	r, err := openStore(t, formatted(t, vfstest.NewMem()), testOptions()).Create(testChunk, 5)
	must(t, err)
	m := write(0, fill(1, 20_000))
	m.Writer, m.Request = 7, 1
	next(t, r, m)
	must(t, r.SetVersion(8))
	must(t, r.SetCommitted(next(t, r, &Mutation{Kind: KindTruncate, Off: 19_000, TruncVersion: 6})))
	image, err := r.Image()
	must(t, err)
	if want := (Summary{19_000, 8, 2, 6, 6}); image.Summary != want || !image.Committed || image.Sparse {
		t.Fatalf("the image is %+v, want %+v", image, want)
	}
	return image, readAll(t, r)
}

func TestDecodedLogEqualsTheOriginal(t *testing.T) {
	image, data := codedOriginal(t)
	fsys := formattedDisk(t)
	s := openStore(t, fsys, testOptions())
	must(t, storeDecoded(s, image, 20, data, 7))
	check := func(when string) {
		r := replica(t, s, testChunk)
		got, err := r.Image()
		must(t, err)
		if _, seq, found, _ := r.LookupRequest(7, 1); !found || seq != 1 || !bytes.Equal(got.State, image.State) {
			t.Errorf("%s, the log has forgotten its writers", when)
		}
		if got.Summary != image.Summary || got.Version != 20 || !slices.Equal(state(t, r).Pins, []dfs.Index{7}) {
			t.Fatalf("%s, the log has the summary %+v and version %d, want %+v", when, got.Summary, got.Version, image.Summary)
		}
		wantAsOf(t, r, 7, data)
		_, err = r.ReadAsOf(6, 0, 1)
		wantErr(t, err, dfserr.ErrStateLost)
	}
	check("at first")
	s.Kill()
	s = openStore(t, fsys.CrashKeepNothing(), testOptions())
	check("after a power failure")
	r := replica(t, s, testChunk)
	must(t, r.Compact(context.Background()))
	check("after a compaction")
	must(t, r.SetVersion(21, 7))
	next(t, r, write(0, fill(2, 5000)))
	wantAsOf(t, r, 7, data)

	image.LastSeq++
	wantErr(t, storeDecoded(s, image, 30, data), dfserr.ErrCorrupt)
}

func wantNoTemporaryLog(t *testing.T, fsys vfs.FS, id dfs.ChunkID, label string) {
	t.Helper()
	entries, err := fsys.ReadDir(chunkDir(id))
	must(t, err)
	for _, e := range entries {
		if strings.Contains(e.Name(), ".") {
			t.Fatalf("%s: the file %s is left", label, e.Name())
		}
	}
}

// TestDraftFailsAtEveryOperation fails each disk operation of storing a fragment and a decoded log,
// with and without an older log. The store must then have the old log or the new one, also after a
// power failure, and the new one if the call has succeeded.
func TestDraftFailsAtEveryOperation(t *testing.T) {
	image, data := codedOriginal(t)
	faults := map[string]vfstest.Fault{"no space": {Err: vfstest.NoSpace}, "dead after": faultKinds["dead after"]}
	if suite.Scale(t, 0, 1) == 1 {
		maps.Copy(faults, faultKinds)
	}
	for _, id := range []dfs.ChunkID{testStripe, testChunk} {
		want, put := snapshot{true, data, 20, 2}, func(s *Store) error { return storeDecoded(s, image, 20, data, 7) }
		if id.IsStripe() {
			want.lastSeq, put = 1, func(s *Store) error { return storeFragment(s, id, 20, data, false) }
		}
		for name, fault := range faults {
			for _, old := range []snapshot{{}, {true, fill(9, 5000), 3, 1}} {
				for i := 0; failDraft(t, id, old, want, put, i, fault, fmt.Sprintf("%v over %v, operation %d (%s)", id, old, i, name)); i++ {
				}
			}
		}
	}
}

// failDraft reports whether there was an operation i to fail.
func failDraft(t *testing.T, id dfs.ChunkID, old, want snapshot, put func(*Store) error, i int, fault vfstest.Fault, label string) bool {
	fsys := formattedDisk(t)
	in := vfstest.NewInject(fsys)
	s := openStore(t, in, testOptions())
	if old.exists {
		r, err := s.Create(id, old.version)
		must(t, err)
		next(t, r, write(0, old.data))
		must(t, r.Sync())
	}
	in.FailNthOf(i, func(vfstest.Op) bool { return true }, fault)
	err := put(s)
	allowed := []snapshot{want, old}
	if err == nil {
		allowed = allowed[:1]
	} else if in.Fired() == 0 {
		t.Fatalf("%s: %v", label, err)
	}
	fired := in.Fired() > 0
	in.SetFaults(nil)
	if errors.Is(err, dfserr.ErrNoSpace) {
		wantNoTemporaryLog(t, fsys, id, label)
		allowed = allowed[1:]
	}
	s.Kill()
	after := fsys.Kill()
	if i%2 == 0 || !fired {
		after = after.CrashKeepNothing()
	} else {
		after = after.Crash(rand.New(rand.NewPCG(1, uint64(i))))
	}
	must(t, readmit(Disk{Name: "/disk", FS: after}))
	s = openStore(t, after, testOptions())
	if got, readErr := observeChunk(t, s, id); readErr != nil || !oneOf(got, allowed...) {
		t.Fatalf("%s returned %v, and after a power failure the log is %v (%v), want one of %v", label, err, got, readErr, allowed)
	}
	wantNoTemporaryLog(t, after, id, label)
	return fired
}

func TestDraftReplacesNothingUnlessRight(t *testing.T) {
	fsys := formatted(t, vfstest.NewMem())
	s, old, data := openStore(t, fsys, testOptions()), fill(1, dfs.BlockSize), fill(2, dfs.BlockSize)
	must(t, storeFragment(s, testStripe, 10, old, false))
	wantErr(t, storeFragment(s, testStripe, 9, data, false), dfserr.ErrStaleVersion)
	for name, c := range map[string]struct {
		spoil func(*Draft) error
		want  error
	}{
		"missing bytes": {func(d *Draft) error { return d.Seal(t.Context()) }, dfserr.ErrCorrupt},
		"wrong bytes": {func(d *Draft) error {
			must(t, d.Add([][]byte{data}, dfs.BlockCRCs(0, old)))
			return d.Seal(t.Context())
		}, dfserr.ErrCorrupt},
		"a newer version meanwhile": {func(d *Draft) error {
			r := replica(t, s, testStripe)
			must(t, r.SetVersion(state(t, r).Version+2))
			return complete(d, data)
		}, dfserr.ErrStaleVersion},
	} {
		d, err := s.DraftFragment(t.Context(), testStripe, state(t, replica(t, s, testStripe)).Version+1, dfs.BlockSize, false)
		must(t, err)
		wantErr(t, c.spoil(d), c.want)
		d.Abort()
		if wantNoTemporaryLog(t, fsys, testStripe, name); !bytes.Equal(readAll(t, replica(t, s, testStripe)), old) {
			t.Errorf("%s: the old log is gone", name)
		}
	}
}

func TestFragmentsUseHalfOfTheReserve(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		fsys, opts := formatted(t, vfstest.NewMem()), testOptions()
		fsys.SetCapacity(4 * dfs.MiB)
		opts.Reserve = 4 * dfs.MiB
		s, data := openStore(t, fsys, opts), fill(1, 800*dfs.KiB)
		wantErr(t, storeFragment(s, testStripe, 10, data, false), dfserr.ErrNoSpace)
		first, err := s.DraftFragment(t.Context(), testStripe, 10, int64(len(data)), true)
		must(t, err)
		second := make(chan error, 1)
		go func() { second <- storeFragment(s, testStripe+1, 10, data, true) }()
		if synctest.Wait(); len(second) > 0 {
			t.Fatalf("a second fragment has not waited for the first: %v", <-second)
		}
		must(t, complete(first, data))
		must(t, <-second)
		wantErr(t, storeFragment(s, testStripe+2, 10, data, true), dfserr.ErrNoSpace)
	})
}
