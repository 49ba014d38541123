package kv

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"sync"
	"time"

	"github.com/dgraph-io/badger/v4"

	"dfs/internal/dfs"
	"dfs/internal/dfserr"
)

// renewal builds a new generation of the state beside the one in use, while the writer works. First
// it copies the state as of an index, then, in rounds that become ever shorter, what has changed
// since. For the last few milliseconds' worth the writer leaves a trail of its commits, which are
// repeated one by one; the very last between two batches of the writer, who goes on in the new
// generation.
//
// Versions of a key are written in ascending order: Badger may drop the marker of a deletion that
// has reached the last level while an older version, written later, lies above it, and the key
// would be back. For the same reason the old generation is held as of the last round: it must still
// have the markers that the next one looks for.
type renewal struct {
	db       *DB
	old      *generation
	next     *generation   // what is being built
	at       appliedRecord // the newest state that next holds, as next records it
	held     *ReadTxn      // of old, as of at
	named    bool          // CURRENT may name next
	live     int64         // weight of what next holds as of the last round, and what the writer counted then
	count    int64
	bytes    int64 // written since there was last asked for room
	throttle throttle
	h        pairHasher
}

const (
	// renewalSleepRatio is how long a renewal rests for each moment that it works on the state as a
	// whole.
	renewalSleepRatio = 1
	// maxRounds is how many rounds there are at most before the trail; shortRound is how many
	// changed bytes make the last of them.
	maxRounds  = 8
	shortRound = 1 << 20
	// spaceCheckBytes is how much is written between two questions for room.
	spaceCheckBytes = 4 << 20
	// lastCommits is how many commits at most, each of up to a batch, the writer has to wait for at
	// the switch, maxRepeats how often the trail is followed to get there.
	lastCommits = 16
	maxReplays  = 1000
)

// errReplaced says that a snapshot from the leader has replaced the state meanwhile.
var errReplaced = errors.New("the state was replaced meanwhile")

// Renew makes a new generation of the state that has no history but pinned states, and goes on with
// it; views keep the old one until they are closed. Readers notice nothing, the writer waits for
// some milliseconds. It takes half of a processor most of the time and, meanwhile, as much room
// again as the state. On an error the old generation stays: it wraps ErrNoSpace when there is no
// room, ErrCorrupt when the copy does not have the state's hash, or is ctx's. One call at a time;
// it must have returned before Close.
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
	r := &renewal{db: db, old: old, throttle: throttle{sleepRatio: renewalSleepRatio}}
	defer r.release()
	if err := db.opts.Room(db.growth.live.Load()*3/2 + spaceCheckBytes); err != nil {
		return err
	}
	if r.next, err = db.emptyGeneration(old); err != nil {
		return err
	}
	before := db.growth.stale.Load()
	waited, err := r.run(ctx)
	if err != nil {
		err = errors.Join(err, r.next.bdb.Close())
		if !r.named {
			err = errors.Join(err, os.RemoveAll(r.next.path))
		}
		return fmt.Errorf("renew the metadata: %w", err)
	}
	db.opts.Logger.Debug("renewed the metadata without their history", "keys", db.Keys(), "bytes", r.live, "history", before, "took", time.Since(began), "writer_waited", waited)
	return nil
}

// emptyGeneration makes a new generation that is not current, unless old is not either.
func (db *DB) emptyGeneration(old *generation) (*generation, error) {
	db.installMu.Lock() // a snapshot being installed takes a new name, too
	defer db.installMu.Unlock()
	if !db.isCurrent(old) {
		return nil, errReplaced
	}
	name, err := nextGeneration(db.dir)
	if err != nil {
		return nil, err
	}
	path := filepath.Join(db.dir, name)
	if err := os.Mkdir(path, 0o700); err != nil {
		return nil, fmt.Errorf("metadata directory: %w", err)
	}
	bdb, err := openBadger(path, db.opts)
	if err != nil {
		return nil, errors.Join(dfserr.Errorf(dfserr.ErrDiskFailed, "new metadata generation: %v", err), os.RemoveAll(path))
	}
	return newGeneration(path, bdb), nil
}

func (db *DB) isCurrent(g *generation) bool {
	db.mu.Lock()
	defer db.mu.Unlock()
	return db.gen == g
}

// release gives back what the renewal holds of the old generation and ends the trail.
func (r *renewal) release() {
	if r.held != nil {
		r.held.Close()
	}
	r.db.batchMu.Lock()
	defer r.db.batchMu.Unlock()
	r.db.w.journal = nil
}

func (r *renewal) run(ctx context.Context) (waited time.Duration, err error) {
	if err := r.copyState(ctx); err != nil {
		return 0, err
	}
	if err := verifyGeneration(ctx, r.next, r.at, &r.throttle); err != nil {
		return 0, err
	}
	r.throttle = throttle{} // from here on it is a race with the writer
	for range maxRounds {
		n, err := r.round(ctx, false)
		if err != nil {
			return 0, err
		}
		if n < shortRound {
			break
		}
	}
	for follows := false; !follows; { // a round that ends at a pinned state is followed by another
		if _, err := r.round(ctx, true); err != nil {
			return 0, err
		}
		r.db.batchMu.Lock()
		follows = r.db.w.journal.startsAt(r.at.index)
		r.db.batchMu.Unlock()
	}
	return r.takeOver(ctx)
}

// boundary opens a view of the state to copy next: as of the lowest pinned index above the last
// one, so that who has pinned it finds it in the new generation, else as of now. From now on
// nothing below now can be pinned that is not pinned already.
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

// record returns view's applied record as the new generation has it: the one before is that of the
// round before, and so is what can be read below.
func (r *renewal) record(view *ReadTxn) (appliedRecord, error) {
	rec, err := view.record()
	rec.prev, rec.floor = r.at.index, rec.index
	return rec, err
}

// hold makes view, which the new generation has now, the state that the next round begins from.
func (r *renewal) hold(view *ReadTxn, rec appliedRecord) {
	if r.held != nil {
		r.held.Close()
	}
	r.held, r.at = view, rec
}

// copyState writes the whole state as of the first boundary.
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
	batch := r.batch(rec)
	defer batch.Cancel()
	var (
		sum   Hash
		keys  uint64
		fnErr error
	)
	_, err = iterate(view.txn, span{}, nil, func(key, value []byte) bool {
		sum = sum.plus(r.h.sum(key, value))
		keys++
		fnErr = r.write(ctx, batch, append(make([]byte, 0, len(key)), key...), value)
		return fnErr == nil
	})
	if err = errors.Join(err, fnErr); err != nil {
		return err
	}
	if err := r.finish(batch, rec, sum, keys); err != nil {
		return err
	}
	r.hold(view, rec)
	return nil
}

// round writes what has changed up to the next boundary, and returns how much that was, in bytes.
// With trail, the writer leaves one from there on.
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
	_, err = newestVersions(view.txn, badger.IteratorOptions{SinceTs: uint64(r.at.index)}, []byte{internalPrefix + 1}, func(item *badger.Item) (bool, error) {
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

// batch begins to write versions of rec's index.
func (r *renewal) batch(rec appliedRecord) *badger.WriteBatch {
	b := r.next.bdb.NewWriteBatchAt(uint64(rec.index))
	b.SetMaxPendingTxns(2) // each is up to 15 % of a memtable
	return b
}

// write adds one pair; key is kept.
func (r *renewal) write(ctx context.Context, batch *badger.WriteBatch, key, value []byte) error {
	if err := r.throttle.step(ctx); err != nil {
		return err
	}
	r.live += weight(key, value)
	if r.bytes += weight(key, value); r.bytes > spaceCheckBytes {
		r.bytes = 0
		if err := r.db.opts.Room(2 * spaceCheckBytes); err != nil {
			return err
		}
	}
	return diskError(batch.SetEntry(badger.NewEntry(key, seal(key, value))))
}

// finish ends a round, whose result must have the hash that the writer has kept.
func (r *renewal) finish(batch *badger.WriteBatch, rec appliedRecord, sum Hash, keys uint64) error {
	if sum != rec.hash || keys != rec.keys {
		return dfserr.Errorf(dfserr.ErrCorrupt, "the copy as of index %d has %d keys with hash %s, expected are %d with %s", rec.index, keys, sum, rec.keys, rec.hash)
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

// takeOver makes the new generation the current one: first on disk, then, between two batches, for
// everybody. In between the writer goes on in the old one. A process that dies then comes back with
// the new one, which has all that SyncTo has ever vouched for, and repeats the rest from the log.
// SyncTo waits meanwhile.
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
	return 0, r.rollBack(errors.New("the writer was always faster"))
}

// rollBack makes the old generation the current one on disk again. If that fails, nobody knows which
// one is, and the process must stop: either is whole, as long as nothing more is vouched for.
func (r *renewal) rollBack(cause error) error {
	if err := writeCurrent(r.db.dir, r.old.name); err != nil {
		r.named = true
		return r.db.fail(errors.Join(cause, err))
	}
	return cause
}

// replayJournal repeats the commits of the trail. With mayEnd, if they are few, the writer waits for that,
// and then for the switch.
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
		return false, errors.New("the writer was too fast")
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

// switchOver is called between two batches, when both generations hold the same state.
func (r *renewal) switchOver() {
	db, rec := r.db, r.at
	db.w.last = rec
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

// journal is what the writer has committed since an index. Guarded by DB.turn. A nil one notes
// nothing.
type journal struct {
	after      dfs.Index // commits above this are in it
	commits    []commit
	entries    []entry // of the commit that is being made
	bytes      int64
	overflowed bool // it was not followed in time, and is given up
}

// commit is the changes of one transaction.
type commit struct {
	rec     appliedRecord
	entries []entry
}

// entry is a key with its sealed value, nil for a deletion. Neither is modified any more.
type entry struct{ key, sealed []byte }

// maxJournalBytes bounds a trail, in bytes.
const maxJournalBytes = 32 << 20

// add notes a change.
func (t *journal) add(key, sealed []byte) {
	if t != nil && !t.overflowed {
		t.entries = append(t.entries, entry{key, sealed})
		t.bytes += weight(key, sealed)
	}
}

// end notes that the changes since the last end were committed with rec.
func (t *journal) end(rec appliedRecord) {
	if t == nil || t.overflowed {
		return
	}
	t.entries = append(t.entries, entry{appliedKey, seal(appliedKey, rec.encode())})
	t.commits = append(t.commits, commit{rec, t.entries})
	t.entries = nil
	if t.bytes += appliedWeight; t.bytes > maxJournalBytes {
		t.commits, t.overflowed = nil, true
	}
}

// startsAt reports whether the trail begins at index.
func (t *journal) startsAt(index dfs.Index) bool { return t != nil && t.after == index }

// take returns the commits since the last call, and whether that is all of them.
func (t *journal) take() (commits []commit, whole bool) {
	if t == nil || t.overflowed {
		return nil, false
	}
	commits = t.commits
	t.commits, t.bytes = nil, 0
	return commits, true
}
