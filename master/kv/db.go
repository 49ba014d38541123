package kv

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"sync"
	"sync/atomic"
	"time"

	"github.com/dgraph-io/badger/v4"

	"dfs/internal/dfs"
	"dfs/internal/dfserr"
)

// DB is the metadata as of every index from its floor to Applied. See the package comment for who
// may call what.
type DB struct {
	dir   string
	opts  Options
	lock  *dirLock
	fresh bool // Open created it empty
	clean bool // Open found the mark of a clean Close

	failOnce sync.Once
	failed   atomic.Pointer[error] // set once, by fail

	visible atomic.Pointer[appliedRecord] // what readers see; replaced by Flush
	synced  atomic.Uint64                 // see Synced

	w        writer     // owned by the state machine's goroutine, but for what turn guards
	batchMu  sync.Mutex // held by the writer from the first commit or read of a batch to its Flush, and by who replaces the generation
	growth   growth
	prefetch prefetchCache

	tidyAfter time.Duration // as the constant, but in tests

	installMu sync.Mutex // serialises what replaces the generation, SyncTo and Close

	retiring sync.WaitGroup // of replaced generations that views still read

	mu        sync.Mutex
	gen       *generation       // current generation; nil after Close. Guarded by mu.
	pins      map[dfs.Index]int // by Pin. Guarded by mu.
	wantFloor dfs.Index         // as asked by SetDiscard. Guarded by mu.
	readFloor dfs.Index         // below it only what is pinned already can be read; at least the floor in any applied record. Guarded by mu.
	discard   dfs.Index         // as given to Badger; at most the floor on disk in the SYNCED mark. Guarded by mu.
}

// generation is one Badger directory, shared by the DB and the read transactions open on it; it is
// closed by the last.
type generation struct {
	name  string
	path  string
	bdb   *badger.DB
	refs  int               // Guarded by DB.mu.
	views map[dfs.Index]int // open ReadTxns. Guarded by DB.mu.
	done  chan struct{}     // closed when refs has dropped to zero
}

func newGeneration(path string, bdb *badger.DB) *generation {
	return &generation{name: filepath.Base(path), path: path, bdb: bdb, refs: 1, views: make(map[dfs.Index]int), done: make(chan struct{})}
}

// Open opens the metadata in dir, creating both when missing. Errors wrap ErrInUse when another
// process has it, ErrFormat for an unknown layout, and ErrCorrupt when the state must not be used:
// then Discard, Open again, and rebuild.
func Open(dir string, opts Options) (_ *DB, err error) {
	opts = opts.withDefaults()
	if err := os.MkdirAll(dir, 0o700); err != nil {
		return nil, fmt.Errorf("metadata directory %s: %w", dir, err)
	}
	lock, err := lockDir(dir)
	if err != nil {
		return nil, err
	}
	db := &DB{dir: dir, opts: opts, lock: lock, tidyAfter: tidyAfter, pins: make(map[dfs.Index]int)}
	defer func() {
		if err != nil {
			err = errors.Join(err, lock.release())
		}
	}()
	name, err := readCurrent(dir)
	if err != nil {
		return nil, err
	}
	if name == "" {
		db.fresh = true
		if name, err = nextGeneration(dir); err != nil {
			return nil, err
		}
		if err := os.Mkdir(filepath.Join(dir, name), 0o700); err != nil && !errors.Is(err, os.ErrExist) {
			return nil, fmt.Errorf("metadata directory %s: %w", dir, err)
		}
	}
	if err := removeOtherGenerations(dir, name); err != nil {
		return nil, err
	}
	gen, rec, synced, clean, err := openGeneration(filepath.Join(dir, name), opts, db.fresh)
	if err != nil {
		return nil, err
	}
	if db.fresh {
		if err := writeCurrent(dir, name); err != nil {
			return nil, errors.Join(err, gen.bdb.Close())
		}
	}
	db.clean = clean
	db.adopt(gen, rec, synced)
	return db, nil
}

// adopt makes gen, whose newest applied record is rec and of which synced is durable, the current
// generation.
func (db *DB) adopt(gen *generation, rec, synced appliedRecord) {
	db.mu.Lock()
	db.gen = gen
	db.visible.Store(&rec)
	clear(db.pins) // what they were of has gone with the generation before
	db.readFloor = rec.floor
	db.discard = synced.floor
	db.wantFloor = max(db.wantFloor, rec.floor)
	db.mu.Unlock()
	gen.bdb.SetDiscardTs(uint64(synced.floor))
	db.synced.Store(uint64(synced.index))
	db.w.start(rec)
	db.prefetch.reset(gen)
	db.growth.estimate(gen.bdb, rec.keys)
}

// retire closes and removes a replaced generation once nobody reads it any more.
func (db *DB) retire(old *generation) {
	db.release(old)
	db.retiring.Go(func() {
		<-old.done
		if err := errors.Join(old.bdb.Close(), os.RemoveAll(old.path)); err != nil {
			db.opts.Logger.Warn("replaced metadata cannot be removed before the next start", "dir", old.path, "error", err)
		}
	})
}

// Applied returns the index of the newest entry that readers see, 0 for none. Entries at or below
// it must not be applied again.
func (db *DB) Applied() dfs.Index { return db.visible.Load().index }

// Synced returns the index up to which the state survives a power loss, as found by Open or by the
// last SyncTo.
func (db *DB) Synced() dfs.Index { return dfs.Index(db.synced.Load()) }

// Hash returns the state hash at Applied.
func (db *DB) Hash() Hash { return db.visible.Load().hash }

// Keys returns the number of keys in the state at Applied.
func (db *DB) Keys() uint64 { return db.visible.Load().keys }

// State returns the applied index with the hash and the number of keys at that index.
func (db *DB) State() (index dfs.Index, hash Hash, keys uint64) {
	r := db.visible.Load()
	return r.index, r.hash, r.keys
}

// Fresh reports whether Open found nothing and made an empty state.
func (db *DB) Fresh() bool { return db.fresh }

// Clean reports whether the last user of the directory closed it. After an unclean end it is
// prudent to run VerifyHash.
func (db *DB) Clean() bool { return db.clean || db.fresh }

// Err returns the error that poisoned the DB, or nil.
func (db *DB) Err() error {
	if p := db.failed.Load(); p != nil {
		return *p
	}
	return nil
}

// fail poisons the DB and returns the error that did so first.
func (db *DB) fail(err error) error {
	db.failOnce.Do(func() {
		db.failed.Store(&err)
		db.opts.Logger.Error("metadata store failed", "dir", db.dir, "error", err)
		db.opts.OnFail(err)
	})
	return *db.failed.Load()
}

// acquire takes a reference to the current generation.
func (db *DB) acquire() (*generation, error) {
	db.mu.Lock()
	defer db.mu.Unlock()
	return db.acquireLocked()
}

func (db *DB) acquireLocked() (*generation, error) {
	if err := db.Err(); err != nil {
		return nil, err
	}
	if db.gen == nil {
		return nil, dfserr.Errorf(dfserr.ErrClosed, "metadata store %s", db.dir)
	}
	db.gen.refs++
	return db.gen, nil
}

// release gives a reference back.
func (db *DB) release(g *generation) {
	db.mu.Lock()
	defer db.mu.Unlock()
	db.releaseLocked(g)
}

func (db *DB) releaseLocked(g *generation) {
	g.refs--
	if g.refs == 0 {
		close(g.done)
	}
}

// closeTimeout is how long closing may take. Badger tries for ever to write its last table on a
// disk that refuses it.
var closeTimeout = time.Minute

// Close waits for asynchronous commits and for open ReadTxns, syncs, notes that the end was clean,
// and closes Badger. It must not run beside the writer. A poisoned DB is closed without the note.
// ErrDiskFailed when that takes a minute: it goes on, with the directory locked, until it succeeds
// or the process ends, which loses nothing that was durable.
func (db *DB) Close() error {
	done := make(chan error, 1)
	go func() { done <- db.close() }()
	timeout := time.NewTimer(closeTimeout)
	defer timeout.Stop()
	select {
	case err := <-done:
		return err
	case <-timeout.C:
		return dfserr.Errorf(dfserr.ErrDiskFailed, "metadata store %s: its last changes could not be written within %v", db.dir, closeTimeout)
	}
}

func (db *DB) close() error {
	flushErr := db.Flush()
	db.installMu.Lock()
	defer db.installMu.Unlock()
	db.mu.Lock()
	gen := db.gen
	db.gen = nil
	db.mu.Unlock()
	if gen == nil {
		return nil
	}
	db.w.stop()
	db.release(gen)
	<-gen.done
	db.retiring.Wait()
	if db.Err() != nil {
		return errors.Join(db.Err(), gen.bdb.Close(), db.lock.release())
	}
	err := closeGeneration(gen, *db.visible.Load())
	return errors.Join(flushErr, err, db.lock.release())
}

// SyncTo makes the state durable and returns the index up to which it now is: at least Applied at
// the time of the call. Readers and the writer go on meanwhile. An error poisons the DB, because
// nothing is known about durability after a failed fsync.
func (db *DB) SyncTo() (dfs.Index, error) {
	db.installMu.Lock()
	defer db.installMu.Unlock()
	gen, err := db.acquire()
	if err != nil {
		return 0, err
	}
	defer db.release(gen)
	rec := *db.visible.Load()
	if rec.index == dfs.Index(db.synced.Load()) && rec.index > 0 {
		return rec.index, nil
	}
	if err := syncGeneration(gen); err != nil {
		return 0, db.fail(err)
	}
	if err := writeMark(gen.path, syncedFile, rec); err != nil {
		return 0, db.fail(err)
	}
	db.synced.Store(uint64(rec.index))
	db.moveFloor(gen, rec)
	return rec.index, nil
}

// SetDiscard lets compaction drop the history below index; what a reader as of index or later sees
// stays. The floor never sinks, does not pass a Pin or what is synced, and moves at the SyncTo
// after the next commit.
func (db *DB) SetDiscard(index dfs.Index) {
	db.mu.Lock()
	defer db.mu.Unlock()
	db.wantFloor = max(db.wantFloor, index)
}

// Pin keeps the state as of index readable until Unpin; pins nest. It fails with ErrNotExist when
// that history is gone already. Pins live in memory: who needs one across a restart pins again
// after Open, before the first SetDiscard.
func (db *DB) Pin(index dfs.Index) error {
	db.mu.Lock()
	defer db.mu.Unlock()
	if err := db.readableLocked(index); err != nil {
		return err
	}
	db.pins[index]++
	return nil
}

// readableLocked returns nil when the state as of index is there.
func (db *DB) readableLocked(index dfs.Index) error {
	if index < db.readFloor && db.pins[index] == 0 {
		return dfserr.Errorf(dfserr.ErrNotExist, "metadata as of index %d, history is kept from %d", index, db.readFloor)
	}
	return nil
}

// PinApplied pins the newest state and returns its index. Between Applied and Pin it may become
// history, and go.
func (db *DB) PinApplied() (dfs.Index, error) {
	db.mu.Lock()
	defer db.mu.Unlock()
	if _, err := db.acquireLocked(); err != nil {
		return 0, err
	}
	db.releaseLocked(db.gen)
	index := db.visible.Load().index
	db.pins[index]++
	return index, nil
}

// Unpin undoes one Pin of index.
func (db *DB) Unpin(index dfs.Index) {
	db.mu.Lock()
	defer db.mu.Unlock()
	decrement(db.pins, index)
}

// decrement undoes one count of index.
func decrement(counts map[dfs.Index]int, index dfs.Index) {
	if counts[index]--; counts[index] <= 0 {
		delete(counts, index)
	}
}

// Floor returns the lowest index from which on ReadAt accepts every one.
func (db *DB) Floor() dfs.Index {
	db.mu.Lock()
	defer db.mu.Unlock()
	return db.readFloor
}

// nextFloor returns the floor that the commit of index writes down. From now on no reader gets
// below it.
func (db *DB) nextFloor(index dfs.Index) dfs.Index {
	db.mu.Lock()
	defer db.mu.Unlock()
	db.readFloor = max(db.readFloor, db.heldLocked(db.gen, min(db.wantFloor, db.visible.Load().index, index)))
	return db.readFloor
}

// heldLocked returns the lowest index at or below floor that somebody reads or has pinned, else
// floor.
func (db *DB) heldLocked(gen *generation, floor dfs.Index) dfs.Index {
	for pin := range db.pins {
		floor = min(floor, pin)
	}
	for view := range gen.views {
		floor = min(floor, view)
	}
	return floor
}

// moveFloor tells Badger of the floor in rec, which is durable now: a floor is always known on disk
// before history under it goes.
func (db *DB) moveFloor(gen *generation, rec appliedRecord) {
	db.mu.Lock()
	floor := db.heldLocked(gen, rec.floor)
	move := floor > db.discard
	if move {
		db.discard = floor
	}
	db.mu.Unlock()
	if move {
		gen.bdb.SetDiscardTs(uint64(floor))
	}
}

// VerifyHash recomputes the hash and the number of keys at Applied by a full scan and compares them
// with the running ones. A difference is ErrCorrupt and poisons the DB; it is noted on disk, so
// that the next Open fails with ErrCorrupt too.
func (db *DB) VerifyHash(ctx context.Context) error { return db.verifyHash(ctx, &throttle{}) }

func (db *DB) verifyHash(ctx context.Context, p *throttle) error {
	txn, err := db.Read()
	if err != nil {
		return err
	}
	defer txn.Close()
	sum, keys, err := sumPairs(ctx, txn.txn, p)
	if err != nil {
		if ctx.Err() != nil {
			return ctx.Err()
		}
		return db.fail(err)
	}
	want, err := txn.record()
	if err != nil {
		return err
	}
	if sum != want.hash || keys != want.keys {
		err := dfserr.Errorf(dfserr.ErrCorrupt, "metadata at index %d has %d keys with hash %s, expected are %d with %s", want.index, keys, sum, want.keys, want.hash)
		return db.fail(errors.Join(err, writeMark(txn.gen.path, damagedFile, want)))
	}
	return nil
}
