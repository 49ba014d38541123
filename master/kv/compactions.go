package kv

import (
	"context"
	"errors"
	"fmt"
	"os"
	"slices"
	"strings"
	"sync"
	"sync/atomic"

	"github.com/dgraph-io/badger/v4"
	"github.com/dgraph-io/badger/v4/table"

	"dfs/internal/async"
	"dfs/internal/dfserr"
)

// Badger 4.9.6 drops the error when a compaction cannot write one of its tables, and then deletes
// the compaction's input. The keys of that table vanish, and no call fails. The only trace is in
// Badger's debug messages, which announce each table before it is written. ADR 74 has the details.

// The formats of the messages that badgerLog passes to a watcher. TestBadgerMessages pins them.
const (
	flushBegins      = "Flushing memtable, mt.size=%d size of flushChan: %d\n"
	tableBuilt       = "[%d] LOG Compact. Added %d keys. Skipped %d keys. Iteration took: %v"
	compactionDone   = "[Compactor: %d] Compaction for level: %d DONE"
	compactionFailed = "[Compactor: %d] LOG Compact FAILED with error: %+v: %+v"
)

// watcher follows the flushes and compactions of one generation. It fails the DB when they meet an
// error or lose a table, and it keeps the figures for Reserve. It also protects the indexes of new
// tables (indexes.go). Badger's goroutines call it.
//
// It compares two totals: the tables that finished compactions have built, and the tables that have
// ever appeared below level 0, where only compactions put them. A table of another compactor that
// is just finishing can hide a loss, but only until that one reports too.
type watcher struct {
	path   string
	opts   Options
	status *status
	bdb    atomic.Pointer[badger.DB] // nil while Badger opens

	needed  atomic.Int64 // bytes that the next compactions may write
	written atomic.Int64 // the part of needed that a running compaction has written already

	indexes indexCopies

	queued    chan struct{} // wakes followFlushes
	stop      context.CancelFunc
	following sync.WaitGroup

	reserveMu sync.Mutex // orders the stores to needed
	waiting   []string   // the files of full memtables. Guarded by reserveMu.

	mu        sync.Mutex
	running   map[int]*compaction // by compactor. Guarded by mu.
	unchecked []*compaction       // finished while Badger opened. Guarded by mu.
	listed    []tableInfo         // the tables at the last look. Guarded by mu.
	built     int                 // Guarded by mu.
	appeared  int                 // Guarded by mu.
	unread    int64               // keys of removed tables, less those that compactions have read. Guarded by mu.
}

// compaction is one run of a compactor.
type compaction struct {
	after    uint64 // its tables have higher ids
	tables   int    // how many it has built
	lastKeys uint64 // the keys in the last of them
	level    int    // that it compacted; known when it has finished
}

// attach lets the watcher look at Badger, whose flushes and compactions start before it is open.
func (w *watcher) attach(bdb *badger.DB) {
	w.bdb.Store(bdb)
	w.copyIndexes()
	w.locked(w.checkLocked)
	ctx, stop := context.WithCancel(context.Background())
	w.stop = stop
	async.Wake(w.queued)
	w.following.Go(func() { w.followFlushes(ctx) })
}

// detach ends the watcher's own goroutine. It must return before Badger is closed.
func (w *watcher) detach() {
	w.stop()
	w.following.Wait()
}

// locked runs fn under the mutex, and fails the DB with its error.
func (w *watcher) locked(fn func() error) {
	w.mu.Lock()
	err := fn()
	w.mu.Unlock()
	if err != nil {
		w.opts.fail(err)
	}
}

// measureEvery is after how many tables the space that a compaction has taken is measured.
const measureEvery = 8

// building counts a table that a compactor is about to write. Badger writes none without keys.
func (w *watcher) building(compactor int, keys, skipped uint64) {
	if takeMark() { // Badger calls this on the goroutine that has read the input
		w.opts.fail(errors.Join(errDamagedBlock("a compaction cannot read it"), w.status.worsen(damaged)))
	}
	w.locked(func() (err error) {
		c := w.running[compactor]
		if c == nil {
			c, err = w.beginLocked(compactor)
		}
		if w.unread -= int64(keys + skipped); keys == 0 {
			return err
		}
		c.tables, c.lastKeys = c.tables+1, keys
		if c.tables%measureEvery == 0 {
			w.lookLocked()
			w.written.Store(w.unlistedBytesLocked(c.after))
		}
		return err
	})
}

// beginLocked registers a compaction, and records on disk that one runs. The record comes first,
// so that a loss is found even if the process dies, or the disk fails, right after it.
func (w *watcher) beginLocked(compactor int) (*compaction, error) {
	w.lookLocked() // counts the inputs, which the other compactor may have added only just now
	ids := idsOf(w.listed)
	c := &compaction{after: slices.Max(append(ids, 0))}
	w.running[compactor] = c
	return c, w.status.change(sound, statusRecord{compacting, tableSetOf(ids, c.after)})
}

// finished checks the result of a compaction.
func (w *watcher) finished(compactor, level int) {
	w.copyIndexes()
	w.locked(func() error {
		if c := w.running[compactor]; c != nil {
			delete(w.running, compactor)
			c.level = level
			w.unchecked = append(w.unchecked, c)
		}
		return w.checkLocked()
	})
}

// checkLocked requires that every table that the finished compactions have built has appeared.
func (w *watcher) checkLocked() error {
	if w.bdb.Load() == nil {
		return nil
	}
	w.lookLocked()
	w.written.Store(0)
	for _, c := range w.unchecked {
		if !c.stayedInLevelZero(w.listed) {
			w.built += c.tables
		}
	}
	w.unchecked = nil
	if lost := w.built - w.appeared; lost > 0 {
		return errors.Join(dfserr.Errorf(dfserr.ErrCorrupt,
			"a compaction could not write %d of the metadata's tables in %s (check the disk's free inodes, the limit on open files and the kernel's log; "+
				"the next start rebuilds the metadata from the Raft log)", lost, w.path), w.status.worsen(damaged))
	}
	if len(w.running) > 0 {
		return nil
	}
	// A damaged block that has left no mark ends its table early. Keys can also be in two
	// tables after a crash, and are then read once, so only the state hash can tell.
	if w.unread > 0 {
		w.opts.checkSoon()
	}
	w.unread = 0
	return w.status.change(compacting, statusRecord{})
}

// stayedInLevelZero reports whether the compaction has merged tables of level 0 into one table of
// that level, as Badger does while the next level is busy.
func (c *compaction) stayedInLevelZero(tables []tableInfo) bool {
	return c.level == 0 && c.tables == 1 && slices.ContainsFunc(tables, func(t tableInfo) bool {
		return t.level == 0 && t.id > c.after && t.keys == c.lastKeys
	})
}

// abandoned handles a compaction that Badger has given up. Before it has read a key, that only
// means that it has lost a race with the other compactor.
func (w *watcher) abandoned(compactor int, cause any) {
	w.locked(func() error {
		if w.running[compactor] == nil {
			return nil
		}
		// It stays in running, because it may have replaced tables. Badger's text begins with a
		// dump of the whole compaction.
		text := fmt.Sprint(cause)
		return dfserr.Errorf(dfserr.ErrDiskFailed, "compact the metadata in %s: %s", w.path, strings.TrimSpace(text[strings.LastIndex(text, "}")+1:]))
	})
}

// erred handles an error of a flush or of a memtable's file. Badger would retry forever, and writes
// would hang. While Badger opens, it returns its errors itself.
func (w *watcher) erred(message string) {
	if w.bdb.Load() != nil {
		w.opts.fail(dfserr.Errorf(dfserr.ErrDiskFailed, "write the metadata in %s: %s", w.path, message))
		w.opts.stall()
	}
}

// lookLocked lists Badger's tables, and counts the new ones below level 0 and the keys of removed
// ones.
func (w *watcher) lookLocked() {
	bdb := w.bdb.Load()
	if bdb == nil {
		return
	}
	before := w.listed
	w.listed = tablesOf(bdb)
	known, kept := idSet(before), idSet(w.listed)
	for _, t := range before {
		if !kept[t.id] {
			w.unread += int64(t.keys)
		}
	}
	for _, t := range w.listed {
		if t.level > 0 && !known[t.id] {
			w.appeared++
		}
	}
	w.updateReserve()
}

// unlistedBytesLocked returns the size of the tables above an id that are not in use yet. It may
// return too little.
func (w *watcher) unlistedBytesLocked(after uint64) (bytes int64) {
	listed := idSet(w.listed)
	for id := after + 1; ; id++ {
		if listed[id] {
			continue
		}
		info, err := os.Stat(table.NewFilename(id, w.path))
		if err != nil {
			return bytes
		}
		bytes += info.Size()
	}
}
