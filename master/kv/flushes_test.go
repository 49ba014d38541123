package kv

import (
	"os"
	"path/filepath"
	"reflect"
	"runtime"
	"sync"
	"testing"
)

// holdFlushes keeps Badger from finishing any flush, as a slow disk does, until resume is called.
func holdFlushes(db *DB) (resume func()) {
	manifest := privateField(reflect.ValueOf(db.gen.bdb), "manifest").Elem()
	mu := privateField(manifest, "appendLock").Interface().(*sync.Mutex)
	mu.Lock()
	return sync.OnceFunc(mu.Unlock)
}

// The reserve counted only tables. Each waiting memtable then made the next compaction larger than
// the space that was kept for it, and the master died of SIGBUS.
func TestReserveCountsWaitingMemtables(t *testing.T) {
	var h hooks
	db := mustOpen(t, t.TempDir(), h.attach(small))
	defer db.Close()
	resume := holdFlushes(db)
	defer resume()
	for waiting := int64(1); waiting <= 2; waiting++ {
		for queued := h.reached(atFlush); !isClosed(queued); {
			must(t, writeNoise(db, 1))
		}
		want := waiting * db.opts.MemtableBytes
		if got := db.Reserve(); got != want {
			t.Errorf("with %d waiting memtables the reserve is %d bytes, want %d", waiting, got, want)
		}
		db.gen.watcher.finished(0, 0)
		if got := db.Reserve(); got != want {
			t.Errorf("with %d waiting memtables the reserve after a compaction is %d bytes, want %d", waiting, got, want)
		}
	}
	flushed := h.reached(flushesEnded)
	resume()
	<-flushed
	if got, want := db.Reserve(), compactionBytes(tablesOf(db.gen.bdb), db.opts); got != want {
		t.Errorf("after the flushes the reserve is %d bytes, want %d", got, want)
	}
}

// The memtables that a crash leaves become tables at the next start, and can start a compaction.
func TestReserveAtStartCountsWaitingMemtables(t *testing.T) {
	dir := t.TempDir()
	db := mustOpen(t, dir, small)
	must(t, writeNoise(db, 1))
	path := db.gen.path
	must(t, db.Close())
	before, err := RemoveUnfinished(dir)
	must(t, err)
	for _, name := range []string{"00007.mem", "00008.mem", "00009.mem"} {
		must(t, os.WriteFile(filepath.Join(path, name), []byte("a log"), 0o600))
	}
	after, err := RemoveUnfinished(dir)
	must(t, err)
	if want := before + 2*(Options{}).withDefaults().MemtableBytes; after != want {
		t.Errorf("the reserve is %d bytes, want %d", after, want)
	}
}

// Badger does not log that it queues the memtables of a crash, and may flush them after it has
// opened. Their tables need a reserve and copies of their indexes like any others.
func TestMemtablesOfACrashAreFollowed(t *testing.T) {
	dir := t.TempDir()
	crashed := mustOpen(t, dir, small)
	must(t, writeNoise(crashed, 1))
	dir = killed(t, dir)
	must(t, crashed.Close())

	var h hooks
	flushed := h.reached(flushesEnded)
	db := mustOpen(t, dir, h.attach(small))
	defer db.Close()
	db.gen.watcher.detach() // Its goroutine would not say when it has nothing to follow.
	for db.gen.watcher.lookAtFlushes() {
		runtime.Gosched()
	}
	if !isClosed(flushed) {
		t.Fatal("the watcher has not followed the flush")
	}
	if got, want := db.Reserve(), compactionBytes(tablesOf(db.gen.bdb), db.opts); got != want {
		t.Errorf("after the flush the reserve is %d bytes, want %d", got, want)
	}
}
