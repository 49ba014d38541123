package kv

import (
	"bytes"
	"errors"
	"fmt"
	"os"
	"strings"
	"testing"

	"dfs/internal/dfs"
	"dfs/internal/dfserr"
	"dfs/internal/suite"
)

const (
	twoTablesKeys = 1500
	pageBytes     = 4096
)

// uncached has a block cache that is too small for any block.
var uncached = Options{CacheBytes: 64, MemtableBytes: minMemtable}

// twoTables is a store whose keys have an old value in one table, and a new value in another.
type twoTables struct {
	*DB
	view         *ReadTxn
	keys, values [][]byte
	newer        *os.File
	blocks       []byte // the intact data blocks of newer
}

func openTwoTables(t testing.TB) *twoTables {
	dir, s := t.TempDir(), &twoTables{}
	for index := dfs.Index(1); index <= 2; index++ {
		db := mustOpen(t, dir, uncached)
		txn := db.Begin(index)
		s.keys, s.values = nil, nil
		for i := range uint64(twoTablesKeys) {
			s.keys = append(s.keys, key("i/", i))
			s.values = append(s.values, fmt.Appendf(nil, "version %d, mode 644, owner 1000, changed at %x", index, i*2654435761))
			must(t, txn.Set(s.keys[i], s.values[i]))
		}
		must(t, errors.Join(txn.Commit(), db.Close()))
	}
	s.DB = mustOpen(t, dir, uncached)
	name := s.gen.path + "/000002.sst"
	var err error
	s.blocks, err = os.ReadFile(name)
	for i := 0; i < 2 && err == nil; i++ { // the checksum and the index
		_, s.blocks, err = cutTail(s.blocks)
	}
	must(t, err)
	s.newer, err = os.OpenFile(name, os.O_WRONLY, 0)
	must(t, err)
	s.view, err = s.Read()
	must(t, err)
	t.Cleanup(func() {
		s.view.Close()
		_ = s.Close() // it repeats the error of a read
		must(t, s.newer.Close())
	})
	return s
}

func (s *twoTables) overwrite(t testing.TB, at int, b []byte) {
	_, err := s.newer.WriteAt(b, int64(at))
	must(t, err)
}

// A damaged block looked like the end of its table, so reads returned the older table's values.
func TestDamagedBlockFailsEveryKindOfRead(t *testing.T) {
	each := func(s *twoTables, got func([]byte), get func([]byte) ([]byte, bool, error)) error {
		for _, k := range s.keys {
			value, _, err := get(k)
			if err != nil {
				return err
			}
			got(value)
		}
		return nil
	}
	for name, read := range map[string]func(s *twoTables, got func([]byte)) error{
		"Get":     func(s *twoTables, got func([]byte)) error { return each(s, got, s.view.Get) },
		"Txn.Get": func(s *twoTables, got func([]byte)) error { return each(s, got, s.Begin(3).Get) },
		"View": func(s *twoTables, got func([]byte)) error {
			return each(s, got, func(k []byte) (value []byte, found bool, err error) {
				found, err = s.view.View(k, func(v []byte) error { value = bytes.Clone(v); return nil })
				return value, found, err
			})
		},
		"Iterate": func(s *twoTables, got func([]byte)) error {
			return s.view.Iterate(nil, nil, func(_, v []byte) bool { got(v); return true })
		},
		"Txn.Iterate": func(s *twoTables, got func([]byte)) error {
			return s.Begin(3).Iterate(nil, nil, func(_, v []byte) bool { got(v); return true })
		},
		"ViewSorted": func(s *twoTables, got func([]byte)) error {
			return s.view.ViewSorted(len(s.keys), func(i int) []byte { return s.keys[i] }, func(_ int, v []byte) error { got(v); return nil })
		},
	} {
		t.Run(name, func(t *testing.T) {
			s, n := openTwoTables(t), 0
			s.overwrite(t, 4*pageBytes, make([]byte, pageBytes))
			err := read(s, func(value []byte) {
				if !bytes.Equal(value, s.values[n]) && !t.Failed() {
					t.Errorf("key %d has %q", n, value)
				}
				n++
			})
			if n == 0 || !errors.Is(err, dfserr.ErrCorrupt) || s.Err() == nil {
				t.Errorf("after %d keys: %v; the store's error: %v", n, err, s.Err())
			}
		})
	}
}

// TestRandomDamageToBlocks pins what badblocks.go relies on: zeroed pages need the decoder's error,
// and flipped bits the checksum's. Only damage to the checksum's length may go unnoticed.
func TestRandomDamageToBlocks(t *testing.T) {
	s, rng, trials := openTwoTables(t), suite.Rand(t), suite.Scale(t, 100, 1000)
	for _, flips := range []bool{false, true} {
		missed := 0
		for range trials {
			at := rng.IntN(len(s.blocks))
			damage := []byte{s.blocks[at] ^ 1<<rng.IntN(8)}
			if !flips {
				at -= at % pageBytes
				damage = make([]byte, min(pageBytes, len(s.blocks)-at))
			}
			s.overwrite(t, at, damage)
			if s.scanIsWrong() {
				missed++
				err := new(tableVerifier).verify(s.newer.Name(), s.opts.badger("").Compression)
				if !strings.Contains(fmt.Sprint(err), "footer") && !t.Failed() {
					t.Errorf("a read has missed damage at byte %d: %v", at, err)
				}
			}
			s.overwrite(t, at, s.blocks[at:at+len(damage)])
		}
		t.Logf("flipped bits: %v; %d wrong answers in %d trials", flips, missed, trials)
	}
	must(t, s.VerifyHash(t.Context()))
}

// scanIsWrong reports whether a scan yields a wrong pair, or too few without an error. It does not
// poison the store.
func (s *twoTables) scanIsWrong() (wrong bool) {
	n := 0
	_, err := iterate(s.view.txn, span{}, nil, func(k, v []byte) bool {
		wrong = n == len(s.keys) || !bytes.Equal(k, s.keys[n]) || !bytes.Equal(v, s.values[n])
		n++
		return !wrong
	})
	return wrong || err == nil && n < len(s.keys)
}

// If Badger reports the damage itself, badblocks.go can go.
func TestBadgerHidesDamagedBlocks(t *testing.T) {
	s := openTwoTables(t)
	s.overwrite(t, 0, make([]byte, len(s.blocks)))
	if item, err := s.view.txn.Get(s.keys[0]); err != nil || item.Version() != 1 {
		t.Errorf("Badger no longer returns the older version: %v, %v", item, err)
	}
	s.overwrite(t, 0, s.blocks)
	must(t, s.VerifyHash(t.Context())) // that read must not count against a later one
}

// BenchmarkColdGet reads keys whose blocks are not in the block cache.
func BenchmarkColdGet(b *testing.B) {
	s := openTwoTables(b)
	cache := s.gen.bdb.BlockCacheMetrics()
	misses, cpu := cache.Misses(), processorTime(b)
	for i := 0; b.Loop(); i++ {
		if _, ok, err := s.view.Get(s.keys[i*7919%len(s.keys)]); !ok || err != nil {
			b.Fatal(ok, err)
		}
	}
	b.ReportMetric(float64(cache.Misses()-misses)/float64(b.N), "blocks/op")
	b.ReportMetric(float64(processorTime(b)-cpu)/float64(b.N), "cpu-ns/op")
}
