package kv

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"

	"github.com/dgraph-io/badger/v4"

	"dfs/internal/dfserr"
)

// openGeneration opens the Badger directory at path and checks that it has lost no synced data and
// has no holes. It returns the newest applied record, the newest durable one, and whether the last
// shutdown was clean. Errors wrap ErrCorrupt, except for I/O errors.
func openGeneration(path string, opts Options, fresh bool) (_ *generation, rec, synced appliedRecord, clean bool, err error) {
	if _, err := os.Stat(path); errors.Is(err, fs.ErrNotExist) {
		return nil, rec, synced, false, dfserr.Errorf(dfserr.ErrCorrupt, "metadata generation %s is missing", path)
	}
	if found, marked, err := readMark(path, damagedFile); err != nil || marked {
		return nil, rec, synced, false, errors.Join(err, dfserr.Errorf(dfserr.ErrCorrupt,
			"metadata generation %s failed verification at index %d",
			path, found.index))
	}
	left, clean, err := readMark(path, cleanFile)
	if err != nil {
		return nil, rec, synced, false, err
	}
	synced, _, err = readMark(path, syncedFile)
	if err != nil {
		return nil, rec, synced, false, err
	}
	if clean {
		if err := errors.Join(os.Remove(filepath.Join(path, cleanFile)), syncPath(path)); err != nil {
			return nil, rec, synced, false, fmt.Errorf("metadata generation: %w", err)
		}
	}
	gen, err := openBadger(path, opts)
	if dfserr.MentionsShortage(err) { // the master must not discard a good state
		return nil, rec, synced, false, fmt.Errorf("open metadata generation %s: %w", path, err)
	}
	if err != nil {
		return nil, rec, synced, false, dfserr.Errorf(dfserr.ErrCorrupt, "open metadata generation %s: %v", path, err)
	}
	defer func() {
		if err != nil {
			err = errors.Join(err, gen.close())
		}
	}()
	rec, err = checkRecords(gen.bdb, synced)
	if err != nil {
		return nil, rec, synced, false, err
	}
	if clean && rec != left {
		return nil, rec, synced, false, dfserr.Errorf(dfserr.ErrCorrupt,
			"metadata generation %s was closed at index %d but reopened at index %d",
			path, left.index, rec.index)
	}
	if !fresh && !clean && rec.index == 0 && synced.index > 0 {
		return nil, rec, synced, false, dfserr.Errorf(dfserr.ErrCorrupt, "metadata generation %s is empty", path)
	}
	return gen, rec, synced, clean, nil
}

// openBadger verifies the status and the tables in path, and opens Badger there.
func openBadger(path string, opts Options) (_ *generation, err error) {
	tables, err := readManifest(path)
	if err != nil {
		return nil, err
	}
	status, err := openStatus(path, idsOf(tables))
	if err != nil {
		return nil, err
	}
	defer func() {
		if err != nil {
			err = errors.Join(err, status.close())
		}
	}()
	if status.condition() == damaged {
		return nil, errors.New("it was found damaged while it was in use")
	}
	if err := verifyTables(path, tables); err != nil {
		return nil, err
	}
	if err := removeLeftovers(path, tables); err != nil {
		return nil, err
	}
	memtables, err := memtableFiles(path)
	if err != nil {
		return nil, err
	}
	w := &watcher{
		path: path, opts: opts, status: status, listed: tables, running: make(map[int]*compaction),
		waiting: memtables, queued: make(chan struct{}, 1),
	}
	var bdb *badger.DB
	err = catchPanic(func() (err error) {
		bdb, err = badger.OpenManaged(opts.badger(path).WithLogger(badgerLog{opts.Logger, w}))
		return err
	})
	if err != nil {
		return nil, err
	}
	w.attach(bdb)
	return newGeneration(bdb, w), nil
}

// checkRecords follows the applied records from the newest back to the synced one, or to the
// discard floor, and requires that none is missing. Transactions are atomic, so the presence of a
// record proves that the changes of its index are present.
func checkRecords(bdb *badger.DB, synced appliedRecord) (newestRec appliedRecord, err error) {
	txn := bdb.NewTransactionAt(newest, false)
	defer txn.Discard()
	it := txn.NewKeyIterator(appliedKey, badger.IteratorOptions{})
	defer it.Close()
	stop := synced.index
	var above appliedRecord // the record that follows the current one
	for it.Rewind(); it.Valid(); it.Next() {
		rec, err := itemRecord(it.Item())
		if err != nil {
			return newestRec, err
		}
		if newestRec.index == 0 {
			newestRec = rec
			stop = max(stop, rec.floor)
			if rec.index < synced.index {
				return newestRec, dfserr.Errorf(dfserr.ErrCorrupt, "metadata reopened at index %d, but index %d was synced",
					rec.index, synced.index)
			}
		} else if above.prev != rec.index {
			return newestRec, dfserr.Errorf(dfserr.ErrCorrupt, "metadata lost index %d: the one before %d is %d", above.prev, above.index, rec.index)
		}
		if rec.index == synced.index && rec != synced {
			return newestRec, dfserr.Errorf(dfserr.ErrCorrupt, "metadata at index %d has hash %s, but the synced hash was %s",
				rec.index, rec.hash, synced.hash)
		}
		above = rec
		if rec.index <= stop {
			return newestRec, nil
		}
	}
	switch {
	case newestRec.index == 0 && synced.index > 0:
		return newestRec, dfserr.Errorf(dfserr.ErrCorrupt, "metadata is empty, but index %d was synced", synced.index)
	case above.prev > 0 && above.prev > stop:
		return newestRec, dfserr.Errorf(dfserr.ErrCorrupt, "metadata lost index %d, the one before %d", above.prev, above.index)
	case above.prev > 0 && above.prev == synced.index:
		return newestRec, dfserr.Errorf(dfserr.ErrCorrupt, "metadata lost index %d, which was synced", above.prev)
	}
	return newestRec, nil
}

// syncGeneration makes everything written to Badger so far durable. It syncs the write-ahead files
// of all memtables; on Linux, fsync also writes their mapped pages. A file that vanishes meanwhile
// has become a table, which Badger syncs before it removes the file. Badger's own Sync would cover
// only the active memtable, and block reads and writes until the disk has finished.
func syncGeneration(g *generation) error {
	memtables, err := memtableFiles(g.path)
	for _, name := range memtables {
		if err == nil {
			if err = syncPath(name); errors.Is(err, fs.ErrNotExist) {
				err = nil
			}
		}
	}
	if err == nil {
		err = syncPath(g.path)
	}
	if err != nil {
		return dfserr.Errorf(dfserr.ErrDiskFailed, "sync metadata: %v", err)
	}
	return nil
}

// markClean syncs a generation that has been closed, and writes the markers of a clean shutdown.
func markClean(path string, rec appliedRecord) error {
	entries, err := os.ReadDir(path)
	if err != nil {
		return fmt.Errorf("close metadata: %w", err)
	}
	for _, e := range entries {
		if err := syncPath(filepath.Join(path, e.Name())); err != nil {
			return fmt.Errorf("close metadata: %w", err)
		}
	}
	if rec.index > 0 {
		if err := writeMark(path, syncedFile, rec); err != nil {
			return fmt.Errorf("close metadata: %w", err)
		}
	}
	if err := writeMark(path, cleanFile, rec); err != nil {
		return fmt.Errorf("close metadata: %w", err)
	}
	return nil
}
