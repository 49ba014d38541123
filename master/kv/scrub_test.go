package kv

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"os"
	"strings"
	"testing"
	"time"

	"dfs/internal/dfs"
	"dfs/internal/dfserr"
	"dfs/internal/suite"
)

// TestKeyGoneBadWhileRunning flips a bit of a key in a table under a running DB. The scrubber
// finds the damage although no read meets it.
func TestKeyGoneBadWhileRunning(t *testing.T) {
	suite.Long(t)
	failed := make(chan error, 1)
	opts := Options{CacheBytes: 1 << 20, MemtableBytes: minMemtable, OnFail: func(err error) { failed <- err }}
	dir := t.TempDir()
	db := mustOpen(t, dir, opts)
	for i := 1; i <= 2000; i++ {
		put(t, db, dfs.Index(i), fmt.Sprintf("key%05d-%x", i, uint32(i)*2654435761), strings.Repeat(fmt.Sprintf("%x", uint32(i)*2246822519), 100))
	}
	must(t, db.Close())
	db = mustOpen(t, dir, opts)
	must(t, db.verifyLiveTables(t.Context()))
	tables := files(t, dir, "*.sst")
	key := []byte("key01000-" + fmt.Sprintf("%x", 2654435761000&0xffffffff))
	damaged := false
	for _, name := range tables {
		b, err := os.ReadFile(name)
		must(t, err)
		if at := bytes.Index(b, key[len(key)-8:]); at > 0 && !damaged {
			f, err := os.OpenFile(name, os.O_RDWR, 0)
			must(t, err)
			_, err = f.WriteAt([]byte{b[at] ^ 1}, int64(at))
			must(t, errors.Join(err, f.Close()))
			damaged = true
		}
	}
	if !damaged {
		t.Fatal("the fault was not injected")
	}
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	db.Scrub(ctx)
	select {
	case err := <-failed:
		if !errors.Is(err, dfserr.ErrCorrupt) || !strings.Contains(err.Error(), "was corrupted on disk") {
			t.Fatal(err)
		}
	default:
		t.Fatal("damage was not noticed")
	}
	if err := db.Close(); !errors.Is(err, dfserr.ErrCorrupt) {
		t.Fatalf("close: %v", err)
	}
	if _, err := Open(dir, opts); !errors.Is(err, dfserr.ErrCorrupt) {
		t.Fatalf("open again: %v", err)
	}
}

// TestScrubDuringCompaction scrubs while compaction creates and removes tables, which must not
// count as damage.
func TestScrubDuringCompaction(t *testing.T) {
	db := mustOpen(t, t.TempDir(), small)
	ctx, cancel := context.WithCancel(t.Context())
	done := make(chan struct{})
	go func() {
		defer close(done)
		for ctx.Err() == nil {
			if err := db.verifyLiveTables(ctx); err != nil && ctx.Err() == nil {
				t.Error(err)
				return
			}
		}
	}()
	for i := 1; i <= 1200; i++ {
		put(t, db, dfs.Index(i), fmt.Sprint("k", i%50), strings.Repeat(fmt.Sprint(i), 8000))
	}
	must(t, db.Flush())
	must(t, db.gen.bdb.Flatten(1))
	cancel()
	<-done
	must(t, db.Err())
	must(t, db.Close())
}
