package kv

import (
	"bytes"
	"context"
	"errors"
	"math"

	"github.com/dgraph-io/badger/v4"

	"dfs/internal/dfs"
	"dfs/internal/dfserr"
)

// newest is a read timestamp above every index.
const newest = math.MaxUint64

// ReadTxn is the state as of one index. It must be closed; a DB's Close waits for it. It is safe
// for concurrent use.
type ReadTxn struct {
	db    *DB
	gen   *generation
	txn   *badger.Txn
	index dfs.Index

	grown      int64 // sizeTracker.grown as of index
	grownKnown bool

	hasher pairHasher // used when prefetching for the writer
}

// Read returns a view of the state at Applied.
func (db *DB) Read() (*ReadTxn, error) {
	db.mu.Lock()
	defer db.mu.Unlock()
	return db.viewLocked(db.visible.Load().index)
}

// ReadAt returns a view of the state after the entries at or below index, which must be one that
// Applied has returned. Errors wrap ErrNotExist if that history has been discarded, and
// ErrUnavailable if index is not applied yet.
func (db *DB) ReadAt(index dfs.Index) (*ReadTxn, error) {
	db.mu.Lock()
	defer db.mu.Unlock()
	if applied := db.visible.Load().index; index > applied {
		return nil, dfserr.Errorf(dfserr.ErrUnavailable, "metadata as of index %d, applied is %d", index, applied)
	}
	return db.viewLocked(index)
}

// viewLocked opens a view. The view holds down its generation's floor, so that a concurrent
// compaction cannot drop versions that it will read.
func (db *DB) viewLocked(index dfs.Index) (*ReadTxn, error) {
	if err := db.readableLocked(index); err != nil {
		return nil, err
	}
	gen, err := db.acquireLocked()
	if err != nil {
		return nil, err
	}
	gen.views[index]++
	view := &ReadTxn{db: db, gen: gen, txn: gen.bdb.NewTransactionAt(uint64(index), false), index: index}
	view.grown, view.grownKnown = db.grownLocked(index)
	return view, nil
}

// RecordsRead returns how many records all views have read since Open. It includes the old versions
// and tombstones that iterations have skipped.
func (db *DB) RecordsRead() int64 { return db.recordsRead.Load() }

// Index returns the view's index.
func (r *ReadTxn) Index() dfs.Index { return r.index }

// Close ends the view. It must be called once, after all other calls have returned.
func (r *ReadTxn) Close() {
	r.txn.Discard()
	r.db.mu.Lock()
	defer r.db.mu.Unlock()
	decrement(r.gen.views, r.index)
	r.db.releaseLocked(r.gen)
}

// Get returns a copy of the value of key and whether it exists. ErrCorrupt poisons the DB.
func (r *ReadTxn) Get(key []byte) ([]byte, bool, error) {
	if err := checkKey(key); err != nil {
		return nil, false, err
	}
	r.db.recordsRead.Add(1)
	value, found, err := getCopy(r.txn, key)
	if err != nil {
		return nil, false, r.db.fail(err)
	}
	return value, found, nil
}

// View calls fn with the value of key, if it exists, and reports whether it does. The slice is
// valid only during the call and must not be modified. Errors are those of fn and Get.
func (r *ReadTxn) View(key []byte, fn func(value []byte) error) (bool, error) {
	if err := checkKey(key); err != nil {
		return false, err
	}
	r.db.recordsRead.Add(1)
	item, err := getItem(r.txn, key)
	if errors.Is(err, badger.ErrKeyNotFound) {
		return false, nil
	}
	if err != nil {
		return false, r.db.fail(readError(key, err))
	}
	var fnErr error
	err = item.Value(func(stored []byte) error {
		value, err := unseal(key, stored)
		if err == nil {
			fnErr = fn(value)
		}
		return err
	})
	if err != nil {
		return false, r.db.fail(readError(key, err))
	}
	return true, fnErr
}

// Iterate calls fn with each key that has the prefix and, when after is not nil, is above after, in
// ascending order, until fn returns false. The slices are valid during the call only and must not
// be modified. ErrCorrupt poisons the DB.
func (r *ReadTxn) Iterate(prefix, after []byte, fn func(key, value []byte) bool) error {
	return r.iterate(span{start: lowerBound(prefix, after), prefix: prefix}, fn)
}

// Range is Iterate over the keys from first to last, both included.
func (r *ReadTxn) Range(first, last []byte, fn func(key, value []byte) bool) error {
	common := 0 // with a prefix, Badger opens only the tables that may hold the keys
	for common < min(len(first), len(last)) && first[common] == last[common] {
		common++
	}
	return r.iterate(span{start: first, prefix: first[:common], last: last}, fn)
}

func (r *ReadTxn) iterate(keys span, fn func(key, value []byte) bool) error {
	keys.gaps = gapScan{index: &r.gen.gaps, oldest: r.index, newest: r.index}
	var visited int64
	skipped, err := iterate(r.txn, keys, nil, func(key, value []byte) bool {
		visited++
		return fn(key, value)
	})
	r.db.recordsRead.Add(visited + skipped)
	r.db.growth.skipped.Add(skipped)
	if err != nil {
		return r.db.fail(err)
	}
	return nil
}

// scan is Iterate with a periodic check of ctx, and with an error result from fn. Neither of these
// errors poisons the DB.
func (r *ReadTxn) scan(ctx context.Context, prefix, after []byte, fn func(key, value []byte) (bool, error)) error {
	var (
		n     int
		fnErr error
	)
	err := r.Iterate(prefix, after, func(k, v []byte) bool {
		if n++; n%1024 == 0 {
			if fnErr = ctx.Err(); fnErr != nil {
				return false
			}
		}
		var more bool
		more, fnErr = fn(k, v)
		return more && fnErr == nil
	})
	return errors.Join(err, fnErr)
}

// record returns the newest applied record that the view sees.
func (r *ReadTxn) record() (appliedRecord, error) {
	rec, err := readRecord(r.txn)
	if err != nil {
		return appliedRecord{}, r.db.fail(err)
	}
	return rec, nil
}

// readRecord returns the newest applied record that txn sees, zero for none.
func readRecord(txn *badger.Txn) (appliedRecord, error) {
	item, err := getItem(txn, appliedKey)
	if errors.Is(err, badger.ErrKeyNotFound) {
		return appliedRecord{}, nil
	}
	if err != nil {
		return appliedRecord{}, readError(appliedKey, err)
	}
	return itemRecord(item)
}

// itemRecord decodes one version of the applied record.
func itemRecord(item *badger.Item) (rec appliedRecord, err error) {
	err = item.Value(func(stored []byte) error {
		value, err := unseal(appliedKey, stored)
		if err != nil {
			return err
		}
		rec, err = decodeApplied(dfs.Index(item.Version()), value)
		return err
	})
	if err != nil {
		return appliedRecord{}, readError(appliedKey, err)
	}
	return rec, nil
}

// readError wraps a Badger error in ErrCorrupt. Badger's errors are too vague to distinguish, so
// all of them count as damage.
func readError(key []byte, err error) error {
	if dfserr.Sentinel(err) != nil {
		return err
	}
	return dfserr.Errorf(dfserr.ErrCorrupt, "read key %q: %v", key, err)
}

// getCopy reads and verifies one value.
func getCopy(txn *badger.Txn, key []byte) ([]byte, bool, error) {
	item, err := getItem(txn, key)
	if errors.Is(err, badger.ErrKeyNotFound) {
		return nil, false, nil
	}
	if err != nil {
		return nil, false, readError(key, err)
	}
	var out []byte
	err = item.Value(func(stored []byte) error {
		value, err := unseal(key, stored)
		out = append(make([]byte, 0, len(value)), value...)
		return err
	})
	if err != nil {
		return nil, false, readError(key, err)
	}
	return out, true, nil
}

// skipAfter is how many old versions of a key are stepped over before a seek skips the rest. A seek
// costs as much as a few dozen steps.
const skipAfter = 16

// newestVersions calls fn with the newest version that txn sees of each key that has the prefix in
// opts and is not below start, in ascending order, until fn returns false. A deleted key appears as
// its tombstone, unless it lies in a known gap. It returns the number of older versions that it
// skipped.
func newestVersions(
	txn *badger.Txn, opts badger.IteratorOptions, start []byte, gaps gapScan, fn func(*badger.Item) (bool, error),
) (skipped int64, err error) {
	defer gaps.endRun()
	opts.AllVersions = true
	opts.PrefetchValues = false // values are stored with their keys in the LSM tree
	it := checkedIterator{Iterator: txn.NewIterator(opts)}
	defer it.Close()
	var last []byte
	older := 0 // skipped versions of last
	for it.Seek(start); it.Valid(); {
		item := it.Item()
		for bytes.Equal(item.Key(), last) {
			skipped++
			if older++; older < skipAfter {
				it.Next()
			} else {
				it.Seek(append(last, 0))
			}
			if !it.Valid() {
				return skipped, it.err
			}
			item = it.Item()
		}
		last, older = append(last[:0], item.Key()...), 0
		if more, err := fn(item); err != nil || !more {
			return skipped, err
		}
		if !item.IsDeletedOrExpired() {
			gaps.endRun()
		} else if end := gaps.tombstone(last); end != nil {
			it.Seek(end)
			continue
		}
		it.Next()
	}
	return skipped, it.err
}

// span is the range of keys that have the prefix and lie from start to last. A nil last is
// unbounded.
type span struct {
	start, prefix, last []byte
	gaps                gapScan // zero for scans that verify the state, which must step over everything
}

// iterate merges txn's keys with over, whose changes win, and calls fn in key order. over is
// ascending and within the same span. It returns how many old versions and tombstones it skipped.
func iterate(txn *badger.Txn, keys span, over []overlaidKey, fn func(key, value []byte) bool) (skipped int64, err error) {
	start := keys.start
	if len(start) == 0 {
		start = []byte{internalPrefix + 1}
	}
	emit := func(o overlaidKey) bool { return o.gone || fn([]byte(o.key), o.value) }
	markers, ended := int64(0), false
	skipped, err = newestVersions(txn, badger.IteratorOptions{Prefix: keys.prefix}, start, keys.gaps, func(item *badger.Item) (bool, error) {
		key := item.Key()
		if keys.last != nil && bytes.Compare(key, keys.last) > 0 {
			return false, nil
		}
		for len(over) > 0 && over[0].key <= string(key) {
			o := over[0]
			over = over[1:]
			if ended = !emit(o); ended || o.key == string(key) {
				return !ended, nil
			}
		}
		if item.IsDeletedOrExpired() {
			markers++
			return true, nil
		}
		err := item.Value(func(stored []byte) error {
			value, err := unseal(key, stored)
			if err == nil {
				ended = !fn(key, value)
			}
			return err
		})
		if err != nil {
			return false, readError(bytes.Clone(key), err)
		}
		return !ended, nil
	})
	for len(over) > 0 && err == nil && !ended {
		ended = !emit(over[0])
		over = over[1:]
	}
	return skipped + markers, err
}
