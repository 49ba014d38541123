package kv

import (
	"bytes"
	"context"
	"fmt"
	"math/rand/v2"
	"os"
	"path/filepath"
	"strings"
	"testing"
)

// TestSnapshotSizeNeedsNoScan follows the size of a pinned state through changes, a renewal, a
// restart, the loss of the SIZE file, and the installation of a padded stream.
func TestSnapshotSizeNeedsNoScan(t *testing.T) {
	rng := rand.New(rand.NewPCG(3, 4))
	dir := t.TempDir()
	db := mustOpen(t, dir, small)
	defer func() { db.Close() }()
	churn := func() {
		var pairs []string
		for range 2000 {
			pairs = append(pairs, fmt.Sprint(rng.IntN(3000)), strings.Repeat("v", rng.IntN(5)*rng.IntN(150)))
		}
		put(t, db, db.Applied()+1, pairs...)
	}
	ended, cancel := context.WithCancel(t.Context())
	cancel() // a scan would fail
	check := func(when string) (padded []byte) {
		t.Helper()
		churn()
		index, err := db.PinApplied()
		must(t, err)
		defer db.Unpin(index)
		churn()
		size, err := db.StreamSize(ended, index)
		stream := snapshotOf(t, db, index)
		padding := int(size) - len(stream)
		if err != nil || padding < 0 || padding > 2*frameHeadBytes {
			t.Fatalf("%s: size %d for a stream of %d bytes, %v", when, size, len(stream), err)
		}
		return append(stream, make([]byte, padding+1)...)
	}
	check("at first")
	must(t, db.Renew(t.Context()))
	check("after a renewal")
	must(t, db.Close())
	db = mustOpen(t, dir, small)
	check("after a restart")
	sizePath := filepath.Join(db.gen.path, sizeFile)
	must(t, db.Close())
	must(t, os.Remove(sizePath))
	db = mustOpen(t, dir, small)
	if _, err := db.StreamSize(ended, db.Applied()); err == nil {
		t.Fatal("the size is known without the file")
	}
	churn()
	must(t, db.VerifyHash(t.Context()))
	must(t, db.InstallStream(t.Context(), bytes.NewReader(check("after a hash check"))))
	check("after an installation")
}
