package kv

import (
	"bytes"
	"errors"
	"slices"
	"sync"

	"github.com/dgraph-io/badger/v4"

	"dfs/internal/dfs"
	"dfs/internal/dfserr"
)

// maxOverlayBytes bounds the changes of a batch held in memory; a Commit beyond it flushes.
const maxOverlayBytes = 8 << 20

// writer is the state of the writing goroutine.
type writer struct {
	index       dfs.Index     // newest committed index
	last        appliedRecord // newest record handed to Badger
	grown       int64         // sizeTracker.grown as of last
	group       *overlay      // changes committed since last
	pending     *overlay      // changes handed to Badger since the last Flush
	recent      *writerCache  // recently read or committed keys
	hasher      pairHasher
	txn         *Txn        // reused
	base        *badger.Txn // reads keys that are not in the overlays; created on demand, dropped by Flush
	gen         *generation
	inFlight    sync.WaitGroup
	err         firstError
	batchLocked bool     // the writer holds DB.batchMu for this batch
	journal     *journal // nil unless a renewal is replaying commits. Guarded by DB.batchMu.
}

// firstError keeps the first error given to it. Safe for concurrent use.
type firstError struct {
	mu  sync.Mutex
	err error
}

func (f *firstError) set(err error) {
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.err == nil {
		f.err = err
	}
}

func (f *firstError) get() error {
	f.mu.Lock()
	defer f.mu.Unlock()
	return f.err
}

func (w *writer) start(rec appliedRecord) {
	w.index, w.last, w.grown = rec.index, rec, 0
	w.group, w.pending = newOverlay(), newOverlay()
	w.recent = newWriterCache(rec.index)
	w.txn = &Txn{own: newOverlay()}
	w.journal = nil
}

func (w *writer) stop() {
	if w.base != nil {
		w.base.Discard()
		w.base = nil
	}
}

// lockBatch prevents the replacement of the generation until Flush.
func (db *DB) lockBatch() {
	if !db.w.batchLocked {
		db.batchMu.Lock()
		db.w.batchLocked = true
	}
}

// errCommitted is the error for using a Txn after its commit.
var errCommitted = dfserr.Errorf(dfserr.ErrInvalid, "use of an index after its commit")

// Txn is the changes of one index. Its methods see the changes made through it and by the earlier
// indexes of the batch. It belongs to the writer's goroutine and is valid until Commit or the next
// Begin.
type Txn struct {
	db    *DB
	index dfs.Index
	own   *overlay // this index's changes
	err   error
}

// Begin starts the transaction of an index, which must be above every earlier one. An error
// (misuse, or a poisoned DB) is returned at the first use of the Txn.
func (db *DB) Begin(index dfs.Index) *Txn {
	db.lockBatch()
	t := db.w.txn
	t.db, t.index, t.err = db, index, db.Err()
	t.own.reset()
	db.w.recent.now = index
	if t.err == nil && index <= db.w.index {
		t.err = dfserr.Errorf(dfserr.ErrInvalid, "begin index %d after index %d", index, db.w.index)
	}
	return t
}

// Index returns the index given to Begin.
func (t *Txn) Index() dfs.Index { return t.index }

// checkKey rejects empty, oversized and internal keys.
func checkKey(key []byte) error {
	if len(key) == 0 || len(key) > MaxKey || key[0] == internalPrefix {
		return dfserr.Errorf(dfserr.ErrInvalid, "key %.64q of %d bytes", key, len(key))
	}
	return nil
}

// Get returns the value of key and whether it exists. The slice must not be modified; it stays
// valid. Errors wrap ErrCorrupt or are those of a poisoned DB.
func (t *Txn) Get(key []byte) ([]byte, bool, error) {
	if t.err != nil {
		return nil, false, t.err
	}
	if err := checkKey(key); err != nil {
		return nil, false, err
	}
	c, err := t.lookup(key)
	return c.value, !c.gone && err == nil, err
}

// lookup returns the newest state of key: this index's change if there is one, else the committed
// state.
func (t *Txn) lookup(key []byte) (change, error) {
	if c, ok := t.own.get(key); ok {
		return c, nil
	}
	if c, ok := t.db.w.group.get(key); ok {
		return c, nil
	}
	k, err := t.db.written(key)
	if err != nil {
		return change{}, t.db.fail(err)
	}
	return k.change, nil
}

// written returns the state of key as of the last transaction handed to Badger. It also checks the
// pending overlay, because Badger may not have applied the whole batch yet and the writerCache may
// have evicted the key.
func (db *DB) written(key []byte) (cachedValue, error) {
	w := &db.w
	if k, ok := w.recent.get(key); ok {
		return k, nil
	}
	if c, ok := w.pending.get(key); ok {
		return cachedValue{change: c}, nil
	}
	if k, ok := db.prefetch.take(key, w.recent.since); ok {
		w.recent.put(string(key), k)
		return k, nil
	}
	base, err := db.base()
	if err != nil {
		return cachedValue{}, err
	}
	value, found, err := getCopy(base, key)
	if err != nil {
		return cachedValue{}, err
	}
	k := cachedValue{change: change{value: value, gone: !found}}
	w.recent.put(string(key), k)
	return k, nil
}

// Set stores a value under key. The Txn takes ownership of both slices, which must not be modified.
// ErrTooBig means that the value, or all changes of the index together, exceed the limit of one
// transaction; the caller must then call Reset to continue.
func (t *Txn) Set(key, value []byte) error {
	if len(value) > MaxValue {
		return dfserr.Errorf(dfserr.ErrTooBig, "value of key %.64q is %d bytes long, the limit is %d", key, len(value), MaxValue)
	}
	if value == nil {
		value = []byte{}
	}
	return t.change(key, change{value: value})
}

// Delete removes key, which need not exist. ErrTooBig as for Set.
func (t *Txn) Delete(key []byte) error { return t.change(key, change{gone: true}) }

func (t *Txn) change(key []byte, c change) error {
	if t.err != nil {
		return t.err
	}
	if err := checkKey(key); err != nil {
		return err
	}
	t.own.put(string(key), c)
	if t.own.bytes > t.db.opts.txnBytes() {
		return dfserr.Errorf(dfserr.ErrTooBig, "changes of index %d: %d keys with %d bytes, the limit is %d bytes",
			t.index, t.Changes(), t.own.bytes, t.db.opts.txnBytes())
	}
	return nil
}

// Reset forgets the changes made through t, as when a command fails half way or is too big. Commit
// must still follow.
func (t *Txn) Reset() { t.own.reset() }

// Changes returns how many keys t has changed.
func (t *Txn) Changes() int { return len(t.own.changes) }

// Iterate calls fn with each key that has the prefix and, when after is not nil, is above after, in
// ascending order, until fn returns false. The slices are valid during the call only and must not
// be modified. fn must not change t.
func (t *Txn) Iterate(prefix, after []byte, fn func(key, value []byte) bool) error {
	if t.err != nil {
		return t.err
	}
	base, err := t.db.base()
	if err != nil {
		return err
	}
	start := lowerBound(prefix, after)
	gaps := gapScan{index: &t.db.w.gen.gaps, oldest: t.db.Applied(), newest: t.db.w.last.index}
	skipped, err := iterate(base, span{start: start, prefix: prefix, gaps: gaps}, t.overlaid(start, prefix), fn)
	t.db.growth.skipped.Add(skipped)
	if err != nil {
		return t.db.fail(err)
	}
	return nil
}

// lowerBound returns the lowest key that may follow after and has the prefix.
func lowerBound(prefix, after []byte) []byte {
	if after == nil || bytes.Compare(after, prefix) < 0 {
		return prefix
	}
	return append(slices.Clip(slices.Clone(after)), 0)
}

// overlaid returns, in key order, the newest overlay change of each key that has the prefix and is
// not below start.
func (t *Txn) overlaid(start, prefix []byte) []overlaidKey {
	var out []overlaidKey
	for _, o := range []*overlay{t.own, t.db.w.group, t.db.w.pending} {
		out = mergeOlder(out, o, o.from(string(start), string(prefix)))
	}
	return out
}

// mergeOlder merges an older overlay's changes for keys into newer, whose changes win. Both lists
// are ascending.
func mergeOlder(newer []overlaidKey, older *overlay, keys []string) []overlaidKey {
	if len(keys) == 0 {
		return newer
	}
	out := make([]overlaidKey, 0, len(newer)+len(keys))
	for _, key := range keys {
		for len(newer) > 0 && newer[0].key < key {
			out, newer = append(out, newer[0]), newer[1:]
		}
		if len(newer) == 0 || newer[0].key != key {
			out = append(out, overlaidKey{key, older.changes[key]})
		}
	}
	return append(out, newer...)
}

// overlaidKey is a key with its newest change.
type overlaidKey struct {
	key string
	change
}

// base returns a transaction that reads the newest state in Badger, whose generation stays the
// current one until Flush. It may see in-flight commits of the batch, which the overlay hides.
func (db *DB) base() (*badger.Txn, error) {
	if db.w.base == nil {
		db.lockBatch()
		db.mu.Lock()
		gen := db.gen
		db.mu.Unlock()
		if gen == nil {
			return nil, dfserr.Errorf(dfserr.ErrClosed, "metadata store %s", db.dir)
		}
		db.w.gen = gen
		db.w.base = gen.bdb.NewTransactionAt(newest, false)
	}
	return db.w.base, nil
}

// Commit ends the index. Its changes go to Badger with those of the other indexes of the batch, as
// one transaction, at the latest in Flush. Every index begun must be committed, also without
// changes. An error poisons the DB.
func (t *Txn) Commit() error {
	if t.err != nil {
		return t.err
	}
	if err := t.commit(); err != nil {
		t.err = t.db.fail(err)
		return t.err
	}
	t.err = errCommitted
	if w := &t.db.w; w.group.bytes+w.pending.bytes > maxOverlayBytes {
		return t.db.Flush()
	}
	return nil
}

func (t *Txn) commit() error {
	w := &t.db.w
	if w.group.bytes+t.own.bytes > t.db.opts.txnBytes() {
		if err := t.db.Write(); err != nil {
			return err
		}
	}
	for key, c := range t.own.changes {
		w.group.put(key, c)
	}
	w.index = t.index
	return nil
}

// Write hands the committed changes to Badger before the batch ends. An error poisons the DB.
func (db *DB) Write() error {
	if err := db.write(); err != nil {
		return db.fail(err)
	}
	w := &db.w
	for key, c := range w.group.changes {
		w.pending.put(key, c)
	}
	w.group.reset()
	return nil
}

// write hands the changes committed since the last call to Badger, as one transaction at the newest
// index that includes the new applied record. It does not wait for the transaction. A key that
// several indexes changed is hashed and written once.
func (db *DB) write() error {
	w := &db.w
	if w.index == w.last.index {
		return nil
	}
	if err := w.err.get(); err != nil {
		return err
	}
	if _, err := db.base(); err != nil {
		return err
	}
	rec := appliedRecord{index: w.index, prev: w.last.index, floor: db.nextFloor(w.index), keys: w.last.keys, hash: w.last.hash}
	btxn := w.gen.bdb.NewTransactionAt(newest, true)
	defer btxn.Discard()
	var grown delta
	for key, c := range w.group.changes {
		k := []byte(key)
		before, err := db.written(k)
		if err != nil {
			return err
		}
		if !before.gone && !c.gone && bytes.Equal(before.value, c.value) {
			continue
		}
		if !before.gone {
			if !before.summed {
				before.sum = w.hasher.sum(k, before.value)
			}
			rec.hash = rec.hash.minus(before.sum)
			rec.keys--
			grown.replace(k, before.value)
			w.grown -= pairBytes(k, before.value)
		}
		after := cachedValue{change: c}
		switch {
		case !c.gone:
			after.sum, after.summed = w.hasher.sum(k, c.value), true
			rec.hash = rec.hash.plus(after.sum)
			rec.keys++
			grown.add(k, c.value)
			w.grown += pairBytes(k, c.value)
			if before.gone {
				w.gen.gaps.create(key, rec.index)
			}
			sealed := seal(k, c.value)
			w.journal.add(k, sealed)
			err = btxn.SetEntry(badger.NewEntry(k, sealed))
		case !before.gone:
			grown.mark(k)
			w.journal.add(k, nil)
			err = btxn.Delete(k)
		}
		if err != nil {
			return batchError(rec.index, err)
		}
		w.recent.put(key, after)
	}
	if err := btxn.SetEntry(badger.NewEntry(appliedKey, seal(appliedKey, rec.encode()))); err != nil {
		return batchError(rec.index, err)
	}
	w.inFlight.Add(1)
	err := btxn.CommitAt(uint64(rec.index), func(err error) {
		if err != nil {
			w.err.set(batchError(rec.index, err))
		}
		w.inFlight.Done()
	})
	if err != nil {
		w.inFlight.Done()
		return batchError(rec.index, err)
	}
	w.journal.end(rec)
	db.growth.add(grown)
	w.last = rec
	return nil
}

func batchError(index dfs.Index, err error) error {
	if errors.Is(err, badger.ErrTxnTooBig) {
		return dfserr.Errorf(dfserr.ErrTooBig, "changes of index %d", index)
	}
	return dfserr.Errorf(dfserr.ErrDiskFailed, "commit index %d: %v", index, err)
}

// Flush waits until Badger has the whole batch, and then makes it visible to readers atomically. An
// error poisons the DB.
func (db *DB) Flush() error {
	w := &db.w
	db.lockBatch()
	defer func() {
		w.batchLocked = false
		db.batchMu.Unlock()
	}()
	err := db.Err()
	if err == nil {
		err = db.write()
	}
	w.inFlight.Wait()
	if err != nil {
		return db.fail(err)
	}
	if err := w.err.get(); err != nil {
		return db.fail(err)
	}
	if w.last.index != db.visible.Load().index {
		rec := w.last
		db.mu.Lock()
		db.visible.Store(&rec)
		db.size.grown = w.grown
		db.mu.Unlock()
	}
	w.group.reset()
	w.pending.reset()
	if w.base != nil {
		w.base.Discard()
		w.base = nil
	}
	return nil
}
