package kv

import (
	"context"
	"errors"
	"fmt"
	"os"
	"sync"
	"time"

	"github.com/dgraph-io/badger/v4"

	"dfs/internal/async"
	"dfs/internal/dfs"
	"dfs/internal/dfserr"
)

// renewal builds a new generation of the state while the writer keeps using the current one. It
// first bulk-loads the state as of one index, and then copies later changes in shorter rounds. For
// the last few milliseconds the writer keeps a journal of its commits, which the renewal replays
// one by one. It replays the last ones between two batches, and the writer then continues in the
// new generation.
//
// The versions of a key must be written in ascending order. Otherwise Badger could drop a tombstone
// that has reached the last level while an older version, written later, lies above it, and the key
// would reappear. The renewal also holds a view of the old generation as of the last round, so that
// it keeps the tombstones that the next round must find.
type renewal struct {
	db    *DB
	old   *generation
	next  *generation   // the generation being built
	at    appliedRecord // next's newest applied record
	held  *ReadTxn      // a view of old as of at
	named bool          // CURRENT may point to next
	live  int64         // weight of next as of the last round; count is the writer's live size at that time
	count int64
	bytes int64 // written since the last free-space check
	h     pairHasher
}

const (
	// renewalSleepRatio throttles the renewal while it copies the whole state.
	renewalSleepRatio = 1
	// maxRounds bounds the rounds before the journal starts. A round that copies fewer than
	// shortRound bytes is the last.
	maxRounds  = 8
	shortRound = 1 << 20
	// spaceCheckBytes is how much is written between two free-space checks.
	spaceCheckBytes = 4 << 20
	// lastCommits bounds the commits, each of up to one batch, for which the writer waits at the
	// switch. maxReplays bounds the journal replays that try to get down to that number.
	lastCommits = 16
	maxReplays  = 1000
)

// errReplaced says that a state stream from the leader has replaced the state meanwhile.
var errReplaced = errors.New("the state was replaced in the meantime")

// Renew copies the state into a new generation without history, except for pinned states, and
// switches to it. Open views keep the old generation until they are closed. Readers are not
// blocked, and the writer waits for a few milliseconds. It mostly uses half a CPU, and temporarily
// needs free space for a second copy of the state. After an error the old generation stays current.
// The error wraps ErrNoSpace if free space is lacking or ErrCorrupt if the copy's hash is wrong, or
// is ctx's. Calls must not overlap, and must return before Close is called.
func (db *DB) Renew(ctx context.Context) error {
	began := time.Now()
	old, err := db.acquire()
	if err != nil {
		return err
	}
	defer db.release(old)
	if db.Applied() == 0 {
		return nil
	}
	r := &renewal{db: db, old: old}
	defer r.release()
	if err := db.opts.CheckSpace(db.copyBytes(old) + spaceCheckBytes); err != nil {
		return err
	}
	before := db.growth.stale.Load()
	if err := r.copyState(ctx); err != nil {
		return fmt.Errorf("compact the metadata: %w", err)
	}
	waited, err := r.run(ctx)
	if err != nil {
		err = errors.Join(err, r.next.close())
		if !r.named {
			err = errors.Join(err, os.RemoveAll(r.next.path))
		}
		return fmt.Errorf("compact the metadata: %w", err)
	}
	db.opts.Logger.Debug("metadata compacted",
		"keys", db.Keys(), "bytes", r.live, "history", before, "took", time.Since(began), "writer_waited", waited)
	return nil
}

// copyBytes estimates the space for a copy of the state in gen. The copy is no larger than the
// uncompressed state, or than the tables and a memtable together.
func (db *DB) copyBytes(gen *generation) int64 {
	stored := db.opts.MemtableBytes
	for _, t := range gen.bdb.Tables() {
		stored += int64(t.OnDiskSize)
	}
	return min(stored, db.Bytes())
}

// makeDir creates the directory of the new generation. It fails if old is no longer current.
func (r *renewal) makeDir() (string, error) {
	r.db.installMu.Lock() // staging a state stream also allocates a generation name
	defer r.db.installMu.Unlock()
	if !r.db.isCurrent(r.old) {
		return "", errReplaced
	}
	return makeGenerationDir(r.db.dir)
}

func (db *DB) isCurrent(g *generation) bool {
	db.mu.Lock()
	defer db.mu.Unlock()
	return db.gen == g
}

// release closes the renewal's view of the old generation and stops the journal.
func (r *renewal) release() {
	if r.held != nil {
		r.held.Close()
	}
	r.db.batchMu.Lock()
	defer r.db.batchMu.Unlock()
	r.db.w.journal = nil
}

// run catches up with the writer, without throttling, and switches to the new generation.
func (r *renewal) run(ctx context.Context) (waited time.Duration, err error) {
	for range maxRounds {
		n, err := r.round(ctx, false)
		if err != nil {
			return 0, err
		}
		if n < shortRound {
			break
		}
	}
	for follows := false; !follows; { // a round that ends at a pinned index needs another round
		if _, err := r.round(ctx, true); err != nil {
			return 0, err
		}
		r.db.batchMu.Lock()
		follows = r.db.w.journal.startsAt(r.at.index)
		r.db.batchMu.Unlock()
	}
	return r.takeOver(ctx)
}

// boundary opens a view of the next state to copy. That is the lowest pinned index above the
// previous boundary, so that the pin stays readable in the new generation, or else the newest
// state. From now on no new index below the newest can be pinned.
func (r *renewal) boundary() (*ReadTxn, error) {
	db, after := r.db, dfs.Index(0)
	if r.held != nil {
		after = r.held.Index()
	}
	db.mu.Lock()
	defer db.mu.Unlock()
	if db.gen != r.old {
		return nil, errReplaced
	}
	now := db.visible.Load().index
	at := now
	for pin := range db.pins {
		if pin > after {
			at = min(at, pin)
		}
	}
	db.readFloor = max(db.readFloor, now)
	return db.viewLocked(at)
}

// record returns view's applied record for the new generation: its predecessor is the previous
// round's record, and its floor is its own index.
func (r *renewal) record(view *ReadTxn) (appliedRecord, error) {
	rec, err := view.record()
	rec.prev, rec.floor = r.at.index, rec.index
	return rec, err
}

// hold makes view, which has now been copied, the starting point of the next round.
func (r *renewal) hold(view *ReadTxn, rec appliedRecord) {
	if r.held != nil {
		r.held.Close()
	}
	r.held, r.at = view, rec
}

// copyState bulk-loads the new generation with the state as of the first boundary.
func (r *renewal) copyState(ctx context.Context) (err error) {
	view, err := r.boundary()
	if err != nil {
		return err
	}
	defer func() {
		if err != nil {
			view.Close()
		}
	}()
	rec, err := r.record(view)
	if err != nil {
		return err
	}
	path, err := r.makeDir()
	if err != nil {
		return err
	}
	r.next, _, err = loadGeneration(path, r.db.opts, func(l *loader) error {
		if err := l.begin(rec); err != nil {
			return err
		}
		var (
			sum   Hash
			keys  uint64
			fnErr error
			pace  = async.Throttle{Ratio: renewalSleepRatio}
		)
		_, err := iterate(view.txn, span{}, nil, func(key, value []byte) bool {
			sum = sum.plus(r.h.sum(key, value))
			keys++
			r.live += weight(key, value)
			if fnErr = pace.Step(ctx); fnErr == nil {
				fnErr = l.add(key, value)
			}
			return fnErr == nil
		})
		if err = errors.Join(err, fnErr); err != nil {
			return err
		}
		return checkCopy(rec, sum, keys)
	})
	if err != nil {
		return err
	}
	r.hold(view, rec)
	return nil
}

// round copies the changes up to the next boundary, and returns their size in bytes. With
// withJournal, the writer starts a journal of its later commits.
func (r *renewal) round(ctx context.Context, withJournal bool) (changed int64, err error) {
	db := r.db
	db.batchMu.Lock()
	view, err := r.boundary()
	if err == nil && withJournal {
		db.w.journal, r.count = &journal{after: db.w.last.index}, db.growth.live.Load()
	}
	db.batchMu.Unlock()
	if err != nil {
		return 0, err
	}
	defer func() {
		if err != nil {
			view.Close()
		}
	}()
	rec, err := r.record(view)
	if err != nil {
		return 0, err
	}
	if rec.index == r.at.index {
		r.hold(view, r.at)
		return 0, nil
	}
	written := r.next.bdb.NewTransactionAt(newest, false)
	defer written.Discard()
	batch := r.batch(rec)
	defer batch.Cancel()
	sum, keys := r.at.hash, r.at.keys
	_, err = newestVersions(view.txn, badger.IteratorOptions{SinceTs: uint64(r.at.index)}, []byte{internalPrefix + 1}, gapScan{}, func(item *badger.Item) (bool, error) {
		key := item.KeyCopy(nil)
		before, found, err := getCopy(written, key)
		if err != nil {
			return false, err
		}
		if found {
			sum = sum.minus(r.h.sum(key, before))
			keys--
			r.live -= weight(key, before)
		}
		changed += weight(key, before)
		if item.IsDeletedOrExpired() {
			if found {
				err = batch.Delete(key)
			}
			return err == nil, diskError(err)
		}
		var value []byte
		if err := item.Value(func(stored []byte) (err error) {
			value, err = unseal(key, stored)
			return err
		}); err != nil {
			return false, readError(key, err)
		}
		sum = sum.plus(r.h.sum(key, value))
		keys++
		changed += weight(key, value)
		err = r.write(ctx, batch, key, value)
		return err == nil, err
	})
	if err != nil {
		return 0, err
	}
	if err := r.finish(batch, rec, sum, keys); err != nil {
		return 0, err
	}
	r.hold(view, rec)
	return changed, nil
}

// batch starts a write batch at rec's index.
func (r *renewal) batch(rec appliedRecord) *badger.WriteBatch {
	b := r.next.bdb.NewWriteBatchAt(uint64(rec.index))
	b.SetMaxPendingTxns(2) // each is up to 15 % of a memtable
	return b
}

// write adds one pair to the batch, which keeps key.
func (r *renewal) write(ctx context.Context, batch *badger.WriteBatch, key, value []byte) error {
	if err := ctx.Err(); err != nil {
		return err
	}
	r.live += weight(key, value)
	if r.bytes += weight(key, value); r.bytes > spaceCheckBytes {
		r.bytes = 0
		if err := r.db.opts.CheckSpace(2 * spaceCheckBytes); err != nil {
			return err
		}
	}
	return diskError(batch.SetEntry(badger.NewEntry(key, seal(key, value))))
}

// checkCopy requires that a copy has the hash and the number of keys that the writer recorded.
func checkCopy(rec appliedRecord, sum Hash, keys uint64) error {
	if sum != rec.hash || keys != rec.keys {
		return dfserr.Errorf(dfserr.ErrCorrupt, "the copy as of index %d has %d keys with hash %s, expected %d with %s",
			rec.index, keys, sum, rec.keys, rec.hash)
	}
	return nil
}

// finish ends a round.
func (r *renewal) finish(batch *badger.WriteBatch, rec appliedRecord, sum Hash, keys uint64) error {
	if err := checkCopy(rec, sum, keys); err != nil {
		return err
	}
	err := batch.SetEntry(badger.NewEntry(appliedKey, seal(appliedKey, rec.encode())))
	if err == nil {
		err = batch.Flush()
	}
	return diskError(err)
}

func diskError(err error) error {
	if err == nil {
		return nil
	}
	return dfserr.Errorf(dfserr.ErrDiskFailed, "write metadata: %v", err)
}

// takeOver makes the new generation current: first on disk, and then, between two batches, in
// memory. In between, the writer continues in the old generation and SyncTo blocks. If the process
// dies then, it restarts with the new generation, which has everything that SyncTo ever reported as
// durable, and replays the rest from the log.
func (r *renewal) takeOver(ctx context.Context) (waited time.Duration, err error) {
	db := r.db
	db.installMu.Lock()
	defer db.installMu.Unlock()
	if !db.isCurrent(r.old) {
		return 0, errReplaced
	}
	if _, err := r.replayJournal(ctx, false); err != nil {
		return 0, err
	}
	synced := r.at
	if err := syncGeneration(r.next); err != nil {
		return 0, err
	}
	if err := errors.Join(writeMark(r.next.path, syncedFile, synced), syncPath(db.dir)); err != nil {
		return 0, err
	}
	if err := writeCurrent(db.dir, r.next.name); err != nil {
		return 0, r.rollBack(err)
	}
	for range maxReplays {
		began := time.Now()
		ended, err := r.replayJournal(ctx, true)
		if err != nil {
			return 0, r.rollBack(err)
		}
		if ended {
			db.synced.Store(uint64(synced.index))
			return time.Since(began), nil
		}
	}
	return 0, r.rollBack(errors.New("the copy never caught up with new writes"))
}

// rollBack makes the old generation current on disk again. If that fails, it is unknown which one
// is current, and the process must stop. Both are valid as long as SyncTo reports nothing more as
// durable.
func (r *renewal) rollBack(cause error) error {
	if err := writeCurrent(r.db.dir, r.old.name); err != nil {
		r.named = true
		return r.db.fail(errors.Join(cause, err))
	}
	return cause
}

// replayJournal replays the journal's commits. If mayEnd is set and they are few, it blocks the
// writer while it replays them, and then switches generations.
func (r *renewal) replayJournal(ctx context.Context, mayEnd bool) (ended bool, err error) {
	if err := ctx.Err(); err != nil {
		return false, err
	}
	db := r.db
	db.batchMu.Lock()
	unlock := sync.OnceFunc(db.batchMu.Unlock)
	defer unlock()
	if err := db.Err(); err != nil {
		return false, err
	}
	commits, whole := db.w.journal.take()
	if !whole {
		return false, errors.New("new writes arrived too fast")
	}
	if ended = mayEnd && len(commits) <= lastCommits; !ended {
		unlock()
	}
	var (
		wg    sync.WaitGroup
		first firstError
	)
	for _, c := range commits {
		txn := r.next.bdb.NewTransactionAt(newest, true)
		for _, e := range c.entries {
			if e.sealed == nil {
				err = txn.Delete(e.key)
			} else {
				err = txn.SetEntry(badger.NewEntry(e.key, e.sealed))
			}
			if err != nil {
				break
			}
		}
		if err == nil {
			wg.Add(1)
			err = txn.CommitAt(uint64(c.rec.index), func(err error) {
				if err != nil {
					first.set(err)
				}
				wg.Done()
			})
			if err != nil {
				wg.Done()
			}
		}
		txn.Discard()
		if err != nil {
			first.set(err)
			break
		}
		r.at = c.rec
	}
	wg.Wait()
	if err := first.get(); err != nil {
		return false, diskError(err)
	}
	if ended {
		r.switchOver()
	}
	return ended, nil
}

// switchOver switches to the new generation. It runs between two batches, when both generations
// hold the same state.
func (r *renewal) switchOver() {
	db, rec := r.db, r.at
	db.w.last = rec
	r.next.gaps.begin(rec.index)
	db.mu.Lock()
	db.gen = r.next
	db.visible.Store(&rec)
	db.discard = 0
	db.mu.Unlock()
	db.prefetch.reset(r.next)
	db.growth.live.Add(r.live - r.count)
	db.growth.stale.Store(0)
	db.growth.skipped.Store(0)
	db.retire(r.old)
}

// journal holds the writer's commits since an index. It is guarded by DB.batchMu. A nil journal
// records nothing.
type journal struct {
	after      dfs.Index // it holds the commits above this index
	commits    []commit
	entries    []entry // changes of the commit in progress
	bytes      int64
	overflowed bool // it exceeded maxJournalBytes before a replay, and was dropped
}

// commit is the changes of one transaction.
type commit struct {
	rec     appliedRecord
	entries []entry
}

// entry is a key with its sealed value, which is nil for a deletion. Both are immutable.
type entry struct{ key, sealed []byte }

// maxJournalBytes bounds a journal.
const maxJournalBytes = 32 << 20

// add records a change.
func (j *journal) add(key, sealed []byte) {
	if j != nil && !j.overflowed {
		j.entries = append(j.entries, entry{key, sealed})
		j.bytes += weight(key, sealed)
	}
}

// end records that the changes since the last call were committed with rec.
func (j *journal) end(rec appliedRecord) {
	if j == nil || j.overflowed {
		return
	}
	j.entries = append(j.entries, entry{appliedKey, seal(appliedKey, rec.encode())})
	j.commits = append(j.commits, commit{rec, j.entries})
	j.entries = nil
	if j.bytes += appliedWeight; j.bytes > maxJournalBytes {
		j.commits, j.overflowed = nil, true
	}
}

// startsAt reports whether the journal starts right after index.
func (j *journal) startsAt(index dfs.Index) bool { return j != nil && j.after == index }

// take returns the commits since the last call, and whether none was dropped.
func (j *journal) take() (commits []commit, whole bool) {
	if j == nil || j.overflowed {
		return nil, false
	}
	commits = j.commits
	j.commits, j.bytes = nil, 0
	return commits, true
}
