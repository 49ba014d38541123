package kv

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"sync"
	"sync/atomic"
	"time"

	"github.com/dgraph-io/badger/v4"

	"dfs/internal/dfs"
	"dfs/internal/dfserr"
)

// DB holds the metadata as of every index from its floor to Applied. The package comment says which
// goroutines may call which methods.
type DB struct {
	dir   string
	opts  Options
	lock  *dirLock
	fresh bool // Open created it empty
	clean bool // Open found the clean-shutdown marker

	verified bool // Open found the state suspect, and verified its hash

	failOnce sync.Once
	failed   atomic.Pointer[error] // set once, by fail
	stalled  chan struct{}         // closed when Badger has failed to write a memtable

	visible atomic.Pointer[appliedRecord] // what readers see; replaced by Flush
	synced  atomic.Uint64                 // see Synced

	recordsRead atomic.Int64 // see RecordsRead

	w        writer     // owned by the state machine's goroutine, except for what batchMu guards
	batchMu  sync.Mutex // held by the writer from a batch's first commit or read to its Flush, and while the generation is replaced
	growth   growth
	prefetch prefetchCache
	checks   checkRequests

	firstRenewalAfter time.Duration // the constant firstRenewalAfter, except in tests

	installMu sync.Mutex // serialises generation replacement, SyncTo and Close

	retiring sync.WaitGroup // replaced generations that views still read

	mu        sync.Mutex
	gen       *generation       // current generation; nil after Close. Guarded by mu.
	pins      map[dfs.Index]int // counts of Pin calls. Guarded by mu.
	size      sizeTracker       // Guarded by mu.
	wantFloor dfs.Index         // as requested by SetDiscard. Guarded by mu.
	readFloor dfs.Index         // below it only pinned indexes are readable; at least the floor of every applied record. Guarded by mu.
	discard   dfs.Index         // Badger's discard timestamp; at most the floor in the SYNCED file. Guarded by mu.
}

// generation is one Badger directory. The DB and its open read transactions share it, and it is
// closed after the last of them releases it.
type generation struct {
	name    string
	path    string
	bdb     *badger.DB
	status  *status
	watcher *watcher
	gaps    gapIndex
	refs    int               // Guarded by DB.mu.
	views   map[dfs.Index]int // open ReadTxns. Guarded by DB.mu.
	done    chan struct{}     // closed when refs has dropped to zero
}

func newGeneration(bdb *badger.DB, w *watcher) *generation {
	return &generation{
		name: filepath.Base(w.path), path: w.path, bdb: bdb, status: w.status, watcher: w,
		refs: 1, views: make(map[dfs.Index]int), done: make(chan struct{}),
	}
}

// close closes Badger, which flushes its memtables and finishes a running compaction.
func (g *generation) close() error {
	g.watcher.detach()
	err := g.bdb.Close()
	return errors.Join(err, g.status.close())
}

// Open opens the metadata in dir, and creates the directory and an empty state if necessary. Errors
// wrap ErrInUse if another process has it open, ErrFormat for an unknown layout, and ErrCorrupt if
// the state must not be used. After ErrCorrupt the caller should call Discard, open it again, and
// rebuild the state. Open verifies the hash of a suspect state, which takes a full scan.
func Open(dir string, opts Options) (*DB, error) {
	db, err := open(dir, opts.withDefaults())
	if err != nil {
		return nil, err
	}
	if status := db.gen.status; status.condition() == suspect {
		db.opts.Logger.Warn("metadata store may be damaged; verifying it before use", "dir", dir, "keys", db.Keys())
		if err = db.VerifyHash(context.Background()); err == nil {
			err = db.clearSuspicion()
		}
		db.verified = true
	}
	if err != nil {
		_ = db.Close() // it returns the same error
		return nil, err
	}
	return db, nil
}

func open(dir string, opts Options) (_ *DB, err error) {
	if err := os.MkdirAll(dir, 0o700); err != nil {
		return nil, fmt.Errorf("metadata directory %s: %w", dir, err)
	}
	lock, err := lockDir(dir)
	if err != nil {
		return nil, err
	}
	db := &DB{dir: dir, lock: lock, firstRenewalAfter: firstRenewalAfter, pins: make(map[dfs.Index]int)}
	opts.fail = func(err error) { _ = db.fail(err) } // the callers of the DB get the error
	db.stalled = make(chan struct{})
	opts.stall, opts.checkSoon = sync.OnceFunc(func() { close(db.stalled) }), db.CheckSoon
	db.opts = opts
	db.checks.wanted, db.checks.urgent = make(chan struct{}, 1), make(chan struct{}, 1)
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
			return nil, errors.Join(err, gen.close())
		}
	}
	db.clean = clean
	db.adopt(gen, rec, synced)
	return db, nil
}

// adopt makes gen the current generation. rec is its newest applied record, and synced its newest
// durable one.
func (db *DB) adopt(gen *generation, rec, synced appliedRecord) {
	size := readSize(gen.path, rec)
	gen.gaps.begin(rec.index)
	db.mu.Lock()
	db.gen, db.size = gen, size
	db.visible.Store(&rec)
	// Of the pinned states, gen has only the one at its own index.
	maps.DeleteFunc(db.pins, func(index dfs.Index, _ int) bool { return index != rec.index })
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

// retire closes and removes a replaced generation once its last view is closed.
func (db *DB) retire(old *generation) {
	db.release(old)
	db.retiring.Go(func() {
		<-old.done
		if err := errors.Join(old.close(), os.RemoveAll(old.path)); err != nil {
			db.opts.Logger.Warn("cannot remove replaced metadata until the next start", "dir", old.path, "error", err)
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

// Clean reports whether the directory was last shut down cleanly. If not, the caller should run
// VerifyHash, unless Open has.
func (db *DB) Clean() bool { return db.clean || db.fresh }

// Verified reports whether Open has verified the state hash.
func (db *DB) Verified() bool { return db.verified }

// Err returns the error that poisoned the DB, or nil.
func (db *DB) Err() error {
	if p := db.failed.Load(); p != nil {
		return *p
	}
	return nil
}

// fail poisons the DB and returns the first error that poisoned it. ErrCorrupt makes the state
// suspect.
func (db *DB) fail(err error) error {
	db.failOnce.Do(func() {
		db.failed.Store(&err)
		if errors.Is(err, dfserr.ErrCorrupt) {
			if err := db.MarkSuspect(); err != nil {
				db.opts.Logger.Error("cannot record that the metadata may be damaged", "dir", db.dir, "error", err)
			}
		}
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

// release drops a reference to a generation.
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

// closeTimeout bounds Close. Badger retries forever if the disk refuses its last table.
const closeTimeout = time.Minute

// Close waits for asynchronous commits and open ReadTxns, syncs, closes Badger, and writes the
// clean-shutdown marker unless the DB is poisoned. It must not run concurrently with the writer.
// After a minute, or once a flush has failed, it returns ErrDiskFailed. Closing then continues in
// the background, with the directory locked, until it succeeds or the process exits, which loses no
// durable data.
func (db *DB) Close() error {
	done := make(chan error, 1)
	go func() { done <- db.close() }()
	timeout := time.NewTimer(closeTimeout)
	defer timeout.Stop()
	select {
	case err := <-done:
		return err
	case <-db.stalled:
		return dfserr.Errorf(dfserr.ErrDiskFailed, "metadata store %s: its last changes could not be written: %v", db.dir, db.Err())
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
	size := db.size
	db.mu.Unlock()
	if gen == nil {
		return nil
	}
	db.w.stop()
	db.release(gen)
	<-gen.done
	db.retiring.Wait()
	if db.Err() != nil {
		return errors.Join(db.Err(), gen.close(), db.lock.release())
	}
	rec := *db.visible.Load()
	err := gen.close()
	if err != nil {
		err = dfserr.Errorf(dfserr.ErrDiskFailed, "close metadata: %v", err)
	}
	if err = cmp.Or(db.Err(), err); err == nil { // the last flush or compaction may have failed
		err = markClean(gen.path, rec)
	}
	if err == nil && size.known {
		err = writeSize(gen.path, rec, size.base+size.grown)
	}
	return errors.Join(flushErr, err, db.lock.release())
}

// SyncTo makes the state durable and returns the durable index, which is at least Applied at the
// time of the call. It does not block readers or the writer. An error poisons the DB, because
// durability is unknown after a failed fsync.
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

// SetDiscard lets compaction drop the history below index; reads as of index or later are
// unaffected. The floor never decreases and never passes a pinned index or the synced index. It
// moves at the first SyncTo after the next commit.
func (db *DB) SetDiscard(index dfs.Index) {
	db.mu.Lock()
	defer db.mu.Unlock()
	db.wantFloor = max(db.wantFloor, index)
}

// Pin keeps the state as of index readable until Unpin; pins nest. It fails with ErrNotExist if
// that history was already discarded. Pins are not persistent: to keep one across a restart, the
// caller must pin again after Open and before the first SetDiscard.
func (db *DB) Pin(index dfs.Index) error {
	db.mu.Lock()
	defer db.mu.Unlock()
	if err := db.readableLocked(index); err != nil {
		return err
	}
	db.pinLocked(index)
	return nil
}

func (db *DB) pinLocked(index dfs.Index) {
	if grown, known := db.grownLocked(index); known {
		db.size.pinned[index] = grown
	}
	db.pins[index]++
}

// readableLocked returns nil if the state as of index is still readable.
func (db *DB) readableLocked(index dfs.Index) error {
	if index < db.readFloor && db.pins[index] == 0 {
		return dfserr.Errorf(dfserr.ErrNotExist, "metadata as of index %d, history is kept from %d", index, db.readFloor)
	}
	return nil
}

// PinApplied pins the newest state and returns its index. With separate calls to Applied and Pin,
// that state could be discarded in between.
func (db *DB) PinApplied() (dfs.Index, error) {
	db.mu.Lock()
	defer db.mu.Unlock()
	if _, err := db.acquireLocked(); err != nil {
		return 0, err
	}
	db.releaseLocked(db.gen)
	index := db.visible.Load().index
	db.pinLocked(index)
	return index, nil
}

// Unpin undoes one Pin of index.
func (db *DB) Unpin(index dfs.Index) {
	db.mu.Lock()
	defer db.mu.Unlock()
	if decrement(db.pins, index); db.pins[index] == 0 {
		delete(db.size.pinned, index)
	}
}

// decrement decrements the count of index, and deletes it at zero.
func decrement(counts map[dfs.Index]int, index dfs.Index) {
	if counts[index]--; counts[index] <= 0 {
		delete(counts, index)
	}
}

// Floor returns the lowest index from which ReadAt accepts all indexes.
func (db *DB) Floor() dfs.Index {
	db.mu.Lock()
	defer db.mu.Unlock()
	return db.readFloor
}

// nextFloor returns the floor to record in the commit of index. From now on new views cannot go
// below it.
func (db *DB) nextFloor(index dfs.Index) dfs.Index {
	db.mu.Lock()
	defer db.mu.Unlock()
	db.readFloor = max(db.readFloor, db.heldLocked(db.gen, min(db.wantFloor, db.visible.Load().index, index)))
	return db.readFloor
}

// heldLocked returns the minimum of floor, the pinned indexes and the indexes of open views.
func (db *DB) heldLocked(gen *generation, floor dfs.Index) dfs.Index {
	for pin := range db.pins {
		floor = min(floor, pin)
	}
	for view := range gen.views {
		floor = min(floor, view)
	}
	return floor
}

// moveFloor passes the floor in rec, which is now durable, to Badger. A floor is always recorded on
// disk before the history below it is dropped.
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
