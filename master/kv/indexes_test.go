package kv

import (
	"bytes"
	"errors"
	"os"
	"slices"
	"testing"

	"github.com/dgraph-io/badger/v4/fb"
	"github.com/dgraph-io/badger/v4/table"

	"dfs/internal/dfserr"
)

// zeroIndex zeroes the index of a table's file, which includes the Bloom filter.
func zeroIndex(t *testing.T, name string) {
	t.Helper()
	data, err := os.ReadFile(name)
	must(t, err)
	_, rest, err := cutTail(data)
	must(t, err)
	index, blocks, err := cutTail(rest)
	must(t, err)
	f, err := os.OpenFile(name, os.O_WRONLY, 0)
	must(t, err)
	_, err = f.WriteAt(make([]byte, len(index)), int64(len(blocks)))
	must(t, errors.Join(err, f.Close()))
}

// Badger verifies an index once, and then reads it from the mapped file. After damage to the Bloom
// filter, lookups passed over the table and returned the older one's values.
func TestDamagedIndexGivesNoWrongAnswer(t *testing.T) {
	s := openTwoTables(t)
	data, err := os.ReadFile(s.newer.Name())
	must(t, err)
	filter := fb.GetRootAsTableIndex(data[len(s.blocks):], 0).BloomFilterBytes()
	s.overwrite(t, bytes.Index(data, filter), make([]byte, len(filter)-1)) // the last byte counts the hash functions
	for i, k := range s.keys {
		if value, _, err := s.view.Get(k); err != nil || !bytes.Equal(value, s.values[i]) {
			t.Fatalf("key %d has %q: %v", i, value, err)
		}
	}
	zeroIndex(t, s.newer.Name())
	if s.scanIsWrong() {
		t.Error("a scan is wrong")
	}
	if err := s.verifyLiveTables(t.Context()); !errors.Is(err, dfserr.ErrCorrupt) {
		t.Errorf("the scrubber says: %v", err)
	}
}

// TestIndexesOfNewTables damages the tables that flushes and compactions have added since the
// start.
func TestIndexesOfNewTables(t *testing.T) {
	t.Parallel()
	for name, compacts := range map[string]bool{"flush": false, "compaction": true} {
		t.Run(name, func(t *testing.T) {
			dir := t.TempDir()
			if compacts {
				beforeCompaction(t, dir, 1)
			}
			var h hooks
			compacted, flushed := h.reached(atCompacted), h.reached(flushesEnded)
			db := mustOpen(t, dir, h.attach(small))
			defer db.Close()
			must(t, fillMemtable(db))
			if <-flushed; compacts {
				<-compacted
			}
			for _, id := range idsOf(tablesOf(db.gen.bdb)) {
				zeroIndex(t, table.NewFilename(id, db.gen.path))
			}
			must(t, db.VerifyHash(t.Context()))
		})
	}
}

// An index that is damaged before its copy is made must stop the store, also after a restart.
func TestIndexDamagedBeforeItsCopy(t *testing.T) {
	t.Parallel()
	for name, damage := range map[string]func(data []byte){
		"a bit":         func(data []byte) { data[len(data)-30] ^= 1 },
		"a zeroed tail": func(data []byte) { clear(data[len(data)-64:]) },
	} {
		t.Run(name, func(t *testing.T) {
			dir, failed := t.TempDir(), make(chan error, 1)
			opts := small
			opts.OnFail = func(err error) { failed <- err }
			db := mustOpen(t, dir, opts)
			put(t, db, 1, "k", "v")
			must(t, db.Close())
			db = mustOpen(t, dir, opts)
			name := table.NewFilename(1, db.gen.path)
			intact, err := os.ReadFile(name)
			must(t, err)
			data := slices.Clone(intact)
			damage(data)
			f, err := os.OpenFile(name, os.O_WRONLY, 0)
			must(t, err)
			_, err = f.WriteAt(data, 0)
			must(t, err)
			copyIndexesAgain(db)
			_, err = f.WriteAt(intact, 0) // the disk may return other bytes the next time
			must(t, errors.Join(err, f.Close()))
			if err := db.Close(); len(failed) == 0 || !errors.Is(err, dfserr.ErrCorrupt) {
				t.Errorf("close: %v", err)
			}
			if _, err := Open(dir, small); !errors.Is(err, dfserr.ErrCorrupt) {
				t.Errorf("the next start: %v", err)
			}
		})
	}
}

// copyIndexesAgain treats all tables as new.
func copyIndexesAgain(db *DB) {
	w := db.gen.watcher
	w.indexes.mu.Lock()
	w.indexes.copied = nil
	w.indexes.mu.Unlock()
	w.copyIndexes()
}

// TestReadsDuringIndexCopies pins that a read never meets a gap in the mapping.
func TestReadsDuringIndexCopies(t *testing.T) {
	s, done := openTwoTables(t), make(chan struct{})
	go func() {
		defer close(done)
		for range 2000 {
			copyIndexesAgain(s.DB)
		}
	}()
	for i := 0; !isClosed(done) && !t.Failed(); i = (i + 1) % len(s.keys) {
		if value, _, err := s.view.Get(s.keys[i]); err != nil || !bytes.Equal(value, s.values[i]) {
			t.Errorf("key %d has %q: %v", i, value, err)
		}
	}
	<-done
}
