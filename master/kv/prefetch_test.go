package kv

import (
	"bytes"
	"fmt"
	"math/rand/v2"
	"testing"

	"dfs/internal/dfs"
	"dfs/internal/suite"
)

// TestReadAhead checks, by the state hash, that the writer never uses a stale prefetched value,
// however old the reader's view is and whatever the writer has evicted since.
func TestReadAhead(t *testing.T) {
	suite.Long(t)
	db := mustOpen(t, t.TempDir(), small)
	defer db.Close()
	rng := rand.New(rand.NewPCG(1, 2))
	key := func() []byte { return fmt.Appendf(nil, "key-%03d", rng.IntN(400)) }
	want := map[string][]byte{}
	var views []*ReadTxn
	used, outdated := 0, 0
	for index := dfs.Index(1); index <= 1200; index++ {
		for len(views) < 3 {
			v, err := db.Read()
			must(t, err)
			views = append(views, v)
		}
		v := views[rng.IntN(len(views))]
		if rng.IntN(10) == 0 {
			must(t, v.Iterate([]byte("key-1"), key(), func(k, value []byte) bool {
				v.Prefetch(k, bytes.Clone(value))
				return k[len(k)-1] != '9'
			}))
		} else {
			k := key()
			value, ok, err := v.Get(k)
			must(t, err)
			if ok {
				v.Prefetch(k, value)
			}
		}
		k := key()
		if _, ok := db.w.recent.get(k); !ok {
			db.prefetch.mu.Lock()
			if a, ok := db.prefetch.keys[string(k)]; ok && a.at >= db.w.recent.since {
				used++
			} else if ok {
				outdated++
			}
			db.prefetch.mu.Unlock()
		}
		txn := db.Begin(index)
		if got, ok, err := txn.Get(k); err != nil || ok != (want[string(k)] != nil) || !bytes.Equal(got, want[string(k)]) {
			t.Fatalf("index %d, %s: got %d bytes, %v, %v; want %d", index, k, len(got), ok, err, len(want[string(k)]))
		}
		if rng.IntN(5) == 0 {
			must(t, txn.Delete(k))
			delete(want, string(k))
		} else {
			value := append(fmt.Appendf(nil, "%d", index), make([]byte, 48<<10)...)
			must(t, txn.Set(k, value))
			want[string(k)] = value
		}
		must(t, txn.Commit())
		must(t, db.Flush())
		if rng.IntN(200) == 0 {
			views[0].Close()
			views = views[1:]
		}
	}
	for _, v := range views {
		v.Close()
	}
	must(t, db.VerifyHash(t.Context()))
	if used < 10 || outdated < 5 {
		t.Errorf("%d keys were read ahead, %d too early", used, outdated)
	}
}
