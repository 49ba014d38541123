package kv

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"testing"

	"dfs/internal/dfs"
)

// TestViewSortedAgreesWithGet reads keys that are dense, sparse, repeated, absent and deleted, from
// a view that has both older and newer versions around it.
func TestViewSortedAgreesWithGet(t *testing.T) {
	db := mustOpen(t, t.TempDir(), Options{})
	defer db.Close()
	rng := rand.New(rand.NewPCG(1, 2))
	key := func() string { return fmt.Sprintf("k%03d", rng.IntN(600)) }
	var view *ReadTxn
	for index := dfs.Index(1); index <= 60; index++ {
		txn := db.Begin(index)
		must(t, txn.Set([]byte("k300"), []byte(fmt.Sprint(index)))) // more versions than ViewSorted steps over
		for range 20 {
			must(t, txn.Set([]byte(key()), []byte(fmt.Sprint(index))))
			must(t, txn.Delete([]byte(key())))
		}
		must(t, txn.Commit())
		must(t, db.Flush())
		if index == 50 {
			var err error
			view, err = db.Read()
			must(t, err)
			defer view.Close()
		}
	}
	for _, n := range []int{0, 1, 5, 50, 2000} {
		keys, got := make([]string, n), make([]string, n)
		for i := range keys {
			keys[i] = key()
		}
		slices.Sort(keys)
		must(t, view.ViewSorted(n, func(i int) []byte { return []byte(keys[i]) }, func(i int, value []byte) error {
			got[i] = string(value)
			return nil
		}))
		for i, k := range keys {
			if want, _, err := view.Get([]byte(k)); err != nil || got[i] != string(want) {
				t.Fatalf("%s of %d keys: got %q, want %q, %v", k, n, got[i], want, err)
			}
		}
	}
}
