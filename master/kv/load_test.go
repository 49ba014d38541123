package kv

import (
	"bytes"
	"encoding/binary"
	"errors"
	"io"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/dgraph-io/badger/v4/table"

	"dfs/internal/dfserr"
	"dfs/internal/suite"
)

// streamOf returns a state stream as of index 9 with keys numbered from 0, and values of one size.
func streamOf(t testing.TB, keys, valueBytes int) []byte {
	t.Helper()
	var b bytes.Buffer
	_, err := EncodeStream(&b, 0, 9, func(emit func(key, value []byte) error) error {
		value := make([]byte, valueBytes)
		for i := range keys {
			if err := emit(numbered("k/", i), value); err != nil {
				return err
			}
		}
		return nil
	})
	must(t, err)
	return b.Bytes()
}

func numbered(prefix string, i int) []byte {
	return binary.BigEndian.AppendUint64([]byte(prefix), uint64(i))
}

// threeTables is a number of keys with 1 KiB values that fills three tables.
const threeTables = 5 * tableWeight / 2 >> 10

// TestBulkLoadNeedsNoCompaction checks that all tables are in the last level, and that Badger
// reads and changes them as its own, also after a restart.
func TestBulkLoadNeedsNoCompaction(t *testing.T) {
	suite.Long(t)
	dir := t.TempDir()
	db := mustOpen(t, dir, small)
	must(t, db.InstallStream(t.Context(), bytes.NewReader(streamOf(t, threeTables, 1<<10))))
	levels := db.gen.bdb.Levels()
	if all, last := len(db.gen.bdb.Tables()), levels[len(levels)-1].NumTables; all != 3 || last != 3 {
		t.Errorf("%d tables, %d of them in the last level, want 3", all, last)
	}
	put(t, db, 10, string(numbered("k/", 7)), "")
	must(t, db.Close())
	db = mustOpen(t, dir, small)
	defer db.Close()
	must(t, db.VerifyHash(t.Context()))
	view, err := db.Read()
	must(t, err)
	defer view.Close()
	for i := 0; i < threeTables; i += 7 {
		if _, found, err := view.Get(numbered("k/", i)); err != nil || found != (i != 7) {
			t.Fatalf("key %d: found %v, %v", i, found, err)
		}
	}
}

// TestDiskFillsDuringBulkLoad fills the disk at the second table, so that the check of the free
// space notices it, or only the write does.
func TestDiskFillsDuringBulkLoad(t *testing.T) {
	suite.Long(t)
	stream := streamOf(t, threeTables, 1<<10)
	for name, fill := range map[string]func(gen string) error{
		"check": func(string) error { return dfserr.Errorf(dfserr.ErrNoSpace, "free some space") },
		"write": func(gen string) error { return os.Symlink("/dev/full", table.NewFilename(2, gen)) },
	} {
		t.Run(name, func(t *testing.T) {
			dir, checks, opts := t.TempDir(), 0, small
			opts.CheckSpace = func(int64) error {
				if checks++; checks != 2 {
					return nil
				}
				return fill(filepath.Join(dir, "gen-0000000000000002"))
			}
			db := mustOpen(t, dir, opts)
			defer db.Close()
			put(t, db, 1, "old", "1")
			err := db.InstallStream(t.Context(), bytes.NewReader(stream))
			if !errors.Is(err, dfserr.ErrNoSpace) || !strings.Contains(err.Error(), "free some space") {
				t.Fatalf("got %v, want advice about the full disk", err)
			}
			put(t, db, 2, "new", "2")
			if gens, state := generations(t, dir), dump(t, db, 2); len(gens) != 1 || len(state) != 2 {
				t.Fatalf("left generations %v and state %v", gens, state)
			}
			must(t, db.InstallStream(t.Context(), bytes.NewReader(stream)))
		})
	}
}

// TestStagedSnapshot checks that staging changes nothing until the result is installed.
func TestStagedSnapshot(t *testing.T) {
	dir := t.TempDir()
	db := mustOpen(t, dir, small)
	defer db.Close()
	for i, install := range []bool{false, true} {
		index, s, err := db.StageStream(t.Context(), bytes.NewReader(streamOf(t, 10, 1)))
		must(t, err)
		if index != 9 || db.Applied() != 0 {
			t.Fatalf("staged index %d, and the state is at %d", index, db.Applied())
		}
		if install {
			must(t, db.InstallStream(t.Context(), s))
		}
		must(t, s.Close())
		db.retiring.Wait()
		if gens := generations(t, dir); len(gens) != 1 || db.Keys() != uint64(10*i) {
			t.Fatalf("install %v: generations %v with %d keys", install, gens, db.Keys())
		}
	}
}

// TestSameSnapshotTwiceKeepsItsPins installs a state stream again, as a follower does whose answer
// the leader has missed. The follower pins the index again and then undoes its first pin, which
// used to leave the state unpinned.
func TestSameSnapshotTwiceKeepsItsPins(t *testing.T) {
	db := mustOpen(t, t.TempDir(), small)
	defer db.Close()
	for range 2 {
		must(t, db.InstallStream(t.Context(), bytes.NewReader(streamOf(t, 10, 1))))
		must(t, db.Pin(9))
	}
	db.Unpin(9)
	put(t, db, 10, "later", "1")
	must(t, db.Renew(t.Context()))
	must(t, db.WriteStream(t.Context(), 9, io.Discard))
}

// BenchmarkBulkLoad installs a state stream of one key per iteration.
func BenchmarkBulkLoad(b *testing.B) {
	stream := streamOf(b, b.N, 32)
	db := mustOpen(b, b.TempDir(), Options{})
	defer db.Close()
	b.ReportAllocs()
	b.ResetTimer()
	must(b, db.InstallStream(b.Context(), bytes.NewReader(stream)))
	b.StopTimer()
}
