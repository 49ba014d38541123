package store

import (
	"bytes"
	"errors"
	"io"
	"slices"
	"testing"

	"dfs/internal/dfs"
	"dfs/internal/dfserr"
	"dfs/internal/vfs/vfstest"
)

func TestSalvagedCopy(t *testing.T) {
	data, fsys := slices.Concat(fill(1, dfs.BlockSize), fill(2, dfs.BlockSize), fill(3, 100)), formatted(t, vfstest.NewMem())
	r, err := openStore(t, fsys, testOptions()).Create(testChunk, 1)
	must(t, err)
	must(t, r.SetCommitted(next(t, r, write(0, data))))
	at := -1
	flip := func() {
		must(t, fsys.Corrupt(chunkFile(testChunk), func(b []byte) {
			at = max(at, bytes.Index(b, data))
			b[at] ^= 1
			b[at+len(data)-1] ^= 1
		}))
	}
	upTo := func(end int64) Fetch {
		return func(_ dfs.Index, off, n int64) ([]byte, error) {
			if off >= end {
				return nil, dfserr.ErrStateLost
			}
			return data[off:][:n], nil
		}
	}
	flip()
	lr, err := r.LogReader(0, true)
	must(t, err)
	lr.Salvage(upTo(0))
	rc, err := openStore(t, formatted(t, vfstest.NewMem()), testOptions()).Receive(testChunk, ReceiveOptions{Whole: true})
	must(t, err)
	_, err = io.Copy(rc, lr)
	must(t, errors.Join(err, lr.Close()))
	copied, err := rc.Commit()
	must(t, err)
	if marked := copied.onDisk().listMarks(lostDir); len(marked) != 1 {
		t.Errorf("after a crash right now, the store would look for lost pieces in %v", marked)
	}

	wantErr(t, r.Repair(t.Context(), upTo(0)), IrreparableError{HasAllIntact: true})
	wantErr(t, r.Repair(t.Context(), upTo(1)), IrreparableError{})
	flip() // the damage passes, and the repairs have not made it permanent
	wantAsOf(t, r, 0, data)

	if must(t, copied.Compact(t.Context())); !state(t, copied).Corrupt {
		t.Error("a compaction has hidden the lost pieces")
	}
	wantErr(t, copied.CheckAsOf(0), dfserr.ErrCorrupt)
	if _, layout, err := readIdentity(copied.onDisk().Disk); layout < fragmentsLayout {
		t.Errorf("release 0.5.0 would take the copy for whole: the layout is %d, %v", layout, err)
	}
	_, err = copyLog(t, copied, openStore(t, formatted(t, vfstest.NewMem()), testOptions()), 0, true)
	wantErr(t, err, dfserr.ErrCorrupt) // the master takes an ordinary copy for whole
	wantErr(t, copied.Repair(t.Context(), upTo(1)), IrreparableError{HasAllIntact: true})
	_, err = copied.ReadAt(0, 2*dfs.BlockSize)
	must(t, err)
	must(t, errors.Join(copied.Repair(t.Context(), upTo(dfs.MiB)), copied.Verify(t.Context(), nil)))
	wantAsOf(t, copied, 0, data)
}

func TestTornUntilCaughtUp(t *testing.T) {
	fsys := formatted(t, vfstest.NewMem())
	s := openStore(t, fsys, testOptions())
	r, err := s.Create(testChunk, 1)
	must(t, err)
	next(t, r, write(0, fill(1, 100)))
	r.markTorn(r.onDisk())
	for _, want := range []bool{true, false} {
		must(t, s.Close())
		s = openStore(t, fsys, testOptions())
		s.RecallTorn()
		r, err = s.Replica(testChunk)
		if must(t, err); r.Torn() != want {
			t.Errorf("after a restart, Torn returns %t", !want)
		}
		r.SetCaughtUp(1)
	}
}

// An encode deletes a torn replica, and a decode creates a whole one.
func TestNewReplicaInheritsNoTornMark(t *testing.T) {
	fsys := formatted(t, vfstest.NewMem())
	s := openStore(t, fsys, testOptions())
	r, err := s.Create(testChunk, 1)
	must(t, err)
	r.markTorn(r.onDisk())
	must(t, s.Delete(testChunk, 1))
	_, err = s.Create(testChunk, 2)
	must(t, err)
	must(t, s.Close())
	s = openStore(t, fsys, testOptions())
	s.RecallTorn()
	r, err = s.Replica(testChunk)
	if must(t, err); r.Torn() {
		t.Error("after a restart, the new replica counts as torn")
	}
}
