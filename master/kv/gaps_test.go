package kv

import (
	"bytes"
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"testing"

	"dfs/internal/dfs"
	"dfs/internal/suite"
)

// changeAll sets or deletes the keys prefix+i for which pick is true, in batches.
func changeAll(t *testing.T, db *DB, prefix string, n int, value string, pick func(i int) bool) {
	t.Helper()
	for from := 0; from < n; from += 5000 {
		var pairs []string
		for i := from; i < min(n, from+5000); i++ {
			if pick(i) {
				pairs = append(pairs, string(numbered(prefix, i)), value)
			}
		}
		put(t, db, db.Applied()+1, pairs...)
	}
}

type iterator interface {
	Iterate(prefix, after []byte, fn func(key, value []byte) bool) error
}

func keysOf(t *testing.T, in iterator, prefix, after []byte) (keys []string) {
	t.Helper()
	must(t, in.Iterate(prefix, after, func(k, _ []byte) bool {
		keys = append(keys, string(k))
		return true
	}))
	return keys
}

// TestScanStepsOverTombstonesOnce lists 10 keys that are left of 20,000. After the first scan, a
// scan by a reader or by the writer touches at most three times as many versions as it returns.
func TestScanStepsOverTombstonesOnce(t *testing.T) {
	suite.Long(t)
	const held, left = 20_000, 10
	db := mustOpen(t, t.TempDir(), small)
	defer db.Close()
	for prefix, stays := range map[string]func(i int) bool{
		"first/":  func(i int) bool { return i < left },
		"last/":   func(i int) bool { return i >= held-left },
		"spread/": func(i int) bool { return i%(held/left) == 700 },
	} {
		changeAll(t, db, prefix, held, "v", func(int) bool { return true })
		changeAll(t, db, prefix, held, "", func(i int) bool { return !stays(i) })
		cost := func(in iterator) int64 {
			before := db.growth.skipped.Load()
			if got := len(keysOf(t, in, []byte(prefix), nil)); got != left {
				t.Fatalf("%s has %d keys", prefix, got)
			}
			return left + db.growth.skipped.Load() - before
		}
		view, err := db.Read()
		must(t, err)
		first, second := cost(view), cost(view)
		view.Close()
		txn := db.Begin(db.Applied() + 1)
		writer := cost(txn)
		must(t, txn.Commit())
		must(t, db.Flush())
		if first < held || second > 3*left || writer > 3*left {
			t.Errorf("%s: scans touched %d, %d and %d versions", prefix, first, second, writer)
		}
	}
}

// TestGapsHideNoKey compares scans by the writer and by views of any age with a model, while runs
// of keys are created and deleted.
func TestGapsHideNoKey(t *testing.T) {
	type past struct {
		view *ReadTxn
		keys []string
	}
	rng := rand.New(rand.NewPCG(1, 2))
	db := mustOpen(t, t.TempDir(), small)
	defer db.Close()
	model, views, gaps := map[string]bool{}, []past(nil), 0
	defer func() {
		for _, p := range views {
			p.view.Close()
		}
	}()
	check := func(in iterator, keys []string) {
		t.Helper()
		after := numbered("k/", rng.IntN(300))
		if rng.IntN(2) == 0 {
			after = nil
		}
		want := slices.DeleteFunc(slices.Clone(keys), func(k string) bool { return bytes.Compare([]byte(k), after) <= 0 })
		if got := keysOf(t, in, []byte("k/"), after); !slices.Equal(got, want) {
			t.Fatalf("at index %d the keys after %q are\n%q, want\n%q", db.Applied(), after, got, want)
		}
	}
	for index := dfs.Index(1); index <= 500; index++ {
		txn := db.Begin(index)
		from, n, create := rng.IntN(300), 1+rng.IntN(1+rng.IntN(2)*80), rng.IntN(3) == 0
		for i := from; i < from+n; i++ {
			if key := numbered("k/", i); create {
				must(t, txn.Set(key, nil))
				model[string(key)] = true
			} else {
				must(t, txn.Delete(key))
				delete(model, string(key))
			}
		}
		now := slices.Sorted(maps.Keys(model))
		if rng.IntN(3) == 0 {
			check(txn, now)
		}
		must(t, txn.Commit())
		if rng.IntN(3) == 0 {
			must(t, db.Write())
			continue
		}
		must(t, db.Flush())
		view, err := db.Read()
		must(t, err)
		views = append(views, past{view, now})
		p := views[max(0, len(views)-1-rng.IntN(6))]
		check(p.view, p.keys)
		gaps += len(db.gen.gaps.gaps)
		if index%200 == 0 {
			must(t, db.Renew(t.Context()))
		}
	}
	must(t, db.Flush())
	if gaps == 0 {
		t.Error("no gap was recorded")
	}
}

// TestGapIndexIsBounded also checks that the largest gap survives, and that a scan records nothing
// once the keys created since its view are forgotten.
func TestGapIndexIsBounded(t *testing.T) {
	var x gapIndex
	x.record(gap{"a", "b", 1, 1 << 20}, 1)
	x.record(gap{"c", "d", 1, 1 << 10}, 1)
	for i := range 2 * maxCreated {
		x.create(fmt.Sprintf("c%06d", i), dfs.Index(2+i))
	}
	x.record(gap{"e", "f", 1, 1 << 20}, 1)
	_, largest := x.find([]byte("a"), 1)
	_, tooOld := x.find([]byte("e"), 1)
	if len(x.gaps) > maxGaps || len(x.created) > maxCreated || !largest || tooOld {
		t.Errorf("%d gaps, %d created keys, largest kept: %v, too old recorded: %v", len(x.gaps), len(x.created), largest, tooOld)
	}
}
