package kv

import (
	"context"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"time"

	"dfs/internal/async"
	"dfs/internal/dfserr"
	"dfs/internal/vfs"
)

// Badger logs when it queues a full memtable, but not when it has written its table. On a slow disk
// four can wait. The watcher follows them by their files, which Badger removes after the flush.

const (
	// flushPoll is how often the watcher looks at the files of waiting memtables.
	flushPoll = 50 * time.Millisecond
	// flushesEnded is logged when the watcher has seen the tables of all full memtables.
	flushesEnded = "all full memtables are flushed"
)

// memtableFiles returns the paths of the memtables' write-ahead files in a generation.
func memtableFiles(path string) (names []string, err error) {
	entries, err := vfs.Patiently(func() ([]fs.DirEntry, error) { return os.ReadDir(path) })
	for _, e := range entries {
		if filepath.Ext(e.Name()) == ".mem" {
			names = append(names, filepath.Join(path, e.Name()))
		}
	}
	return names, err
}

// flushing handles a memtable that is full. Badger has not created the next one yet, so all that
// have a file are waiting. Badger blocks all reads meanwhile, so this must not wait for mu, under
// which the disk is synced.
func (w *watcher) flushing() {
	waiting, err := memtableFiles(w.path)
	if err != nil {
		w.opts.fail(dfserr.Errorf(dfserr.ErrDiskFailed, "list the metadata's memtables: %v", err))
		return
	}
	w.reserveMu.Lock()
	w.waiting = waiting
	w.reserveMu.Unlock()
	w.updateReserve()
	async.Wake(w.queued)
}

// updateReserve computes what the next compactions may write. A memtable that has just become a
// table counts twice until dropFlushed has run, but none is ever missed.
func (w *watcher) updateReserve() {
	w.reserveMu.Lock()
	defer w.reserveMu.Unlock()
	if bdb := w.bdb.Load(); bdb != nil {
		w.needed.Store(compactionBytes(withMemtables(tablesOf(bdb), len(w.waiting), w.opts), w.opts))
	}
}

// dropFlushed forgets the memtables whose files are gone, and returns how many those were and how
// many are left. An open iterator keeps a file beyond its flush.
func (w *watcher) dropFlushed() (flushed, left int) {
	w.reserveMu.Lock()
	defer w.reserveMu.Unlock()
	before := len(w.waiting)
	w.waiting = slices.DeleteFunc(w.waiting, func(name string) bool { return !exists(name) })
	return before - len(w.waiting), len(w.waiting)
}

// followFlushes polls while memtables wait, until ctx ends.
func (w *watcher) followFlushes(ctx context.Context) {
	for {
		select {
		case <-w.queued:
		case <-ctx.Done():
			return
		}
		for w.lookAtFlushes() {
			if async.Sleep(ctx, flushPoll) != nil {
				return
			}
		}
	}
}

// lookAtFlushes handles the flushes that have ended, and reports whether memtables still wait.
func (w *watcher) lookAtFlushes() (waiting bool) {
	flushed, left := w.dropFlushed()
	w.copyIndexes() // at each look, because a table can appear long before its memtable's file goes
	if flushed > 0 {
		w.updateReserve()
	}
	if flushed > 0 && left == 0 {
		w.opts.Logger.Trace(flushesEnded, "dir", w.path)
	}
	return left > 0
}
