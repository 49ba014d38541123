package kv

import (
	"context"
	"errors"
	"slices"
	"time"

	"github.com/dgraph-io/badger/v4"
	"github.com/dgraph-io/badger/v4/table"

	"dfs/internal/dfserr"
)

const (
	// scrubSleepRatio is how long Watch rests for each moment that it works: it takes 0.5 % of a
	// processor.
	scrubSleepRatio = 200
	// scrubBytesPerSecond is how much it reads in a second at most.
	scrubBytesPerSecond = 8 << 20
	// scrubPause is how long it rests between two rounds.
	scrubPause = 10 * time.Second
	// hashEvery is how often it also compares the state hash.
	hashEvery = 24 * time.Hour
)

// Watch looks for damage that came after Open, until ctx ends: Badger does not compare checksums
// when it reads, and a key whose bytes went bad looks like one that does not exist. It reads all
// tables, slowly, again and again, and compares their checksums, and once a day the state hash,
// which knows of everything that can be missing. Damage poisons the DB and is noted on disk, so
// that the next Open fails with ErrCorrupt, too. It must have returned before Close.
func (db *DB) Watch(ctx context.Context) {
	hashed := time.Now()
	for sleep(ctx, scrubPause) == nil && db.Err() == nil {
		if err := db.verifyLiveTables(ctx); err != nil {
			return // it was told of, or ctx has ended
		}
		if time.Since(hashed) > hashEvery {
			hashed = time.Now()
			if err := db.verifyHash(ctx, &throttle{sleepRatio: scrubSleepRatio}); err != nil {
				return
			}
		}
	}
}

// verifyLiveTables reads every table of the current generation.
func (db *DB) verifyLiveTables(ctx context.Context) error {
	gen, err := db.acquire()
	if err != nil {
		return err
	}
	defer db.release(gen)
	opts := db.opts.badger(gen.path)
	for _, t := range gen.bdb.Tables() {
		if !db.isCurrent(gen) {
			return nil // nobody but open views reads it any more
		}
		began := time.Now()
		name := table.NewFilename(t.ID, gen.path)
		err := catchPanic(func() error { return verifyTable(name, opts.Compression, opts) })
		if err != nil && holdsTable(gen.bdb, t.ID) { // else a compaction has removed it meanwhile
			err = dfserr.Errorf(dfserr.ErrCorrupt, "metadata table %s went bad on the disk while the master was running: %v (the next start rebuilds the metadata from the log)", name, err)
			return db.fail(errors.Join(err, writeMark(gen.path, damagedFile, *db.visible.Load())))
		}
		took := time.Since(began)
		if err := sleep(ctx, max(took*scrubSleepRatio, time.Duration(t.OnDiskSize)*time.Second/scrubBytesPerSecond)); err != nil {
			return err
		}
	}
	return nil
}

// holdsTable reports whether a table is part of the state.
func holdsTable(bdb *badger.DB, id uint64) bool {
	return slices.ContainsFunc(bdb.Tables(), func(t badger.TableInfo) bool { return t.ID == id })
}
