package kv

import (
	"context"
	"errors"
	"slices"
	"time"

	"github.com/dgraph-io/badger/v4"
	"github.com/dgraph-io/badger/v4/table"

	"dfs/internal/async"
	"dfs/internal/dfserr"
)

const (
	// scrubSleepRatio limits the scrubber to 0.5 % of a CPU.
	scrubSleepRatio = 200
	// scrubBytesPerSecond limits its read rate.
	scrubBytesPerSecond = 8 << 20
	// scrubPause is the pause between two passes.
	scrubPause = 10 * time.Second
	// hashEvery is how often it also verifies the state hash.
	hashEvery = 24 * time.Hour
	// hashWithin is how long that may take. Its view keeps Badger from dropping history, so a large
	// state gets more than the scrubber's share of a CPU.
	hashWithin = 45 * time.Minute
)

// Scrub scrubs the store until ctx ends, to find damage that occurs after Open, and that no read
// has met or can detect (badblocks.go). The scrubber slowly and
// repeatedly verifies the checksums of all tables. Once a day it also verifies the state hash,
// which detects any missing key. Damage poisons the DB and is recorded on disk, so that the next
// Open also fails with ErrCorrupt. The call must return before Close is called.
func (db *DB) Scrub(ctx context.Context) {
	hashed := time.Now()
	for async.Sleep(ctx, scrubPause) == nil && db.Err() == nil {
		if err := db.verifyLiveTables(ctx); err != nil {
			return // the DB has reported the error, or ctx has ended
		}
		if time.Since(hashed) > hashEvery {
			hashed = time.Now()
			if err := db.verifyHash(ctx, &async.Throttle{Ratio: scrubSleepRatio, Steps: db.Keys(), Within: hashWithin}); err != nil {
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
			return nil // only open views still read this generation
		}
		began := time.Now()
		name := table.NewFilename(t.ID, gen.path)
		err := catchPanic(func() error { return new(tableVerifier).verify(name, opts.Compression) })
		// A table that cannot be opened for lack of a descriptor is not damaged, and neither is one
		// that a compaction has just removed.
		if err != nil && !dfserr.MentionsShortage(err) && holdsTable(gen.bdb, t.ID) {
			return db.fail(errors.Join(errDamagedTable(name, err), gen.status.worsen(damaged)))
		}
		rest := async.Rest(scrubSleepRatio, time.Since(began), async.MaxSlice)
		if err := async.Sleep(ctx, max(rest, time.Duration(t.OnDiskSize)*time.Second/scrubBytesPerSecond)); err != nil {
			return err
		}
	}
	return nil
}

func errDamagedTable(name string, cause error) error {
	return dfserr.Errorf(dfserr.ErrCorrupt,
		"metadata table %s was corrupted on disk while the master was running: %v (the next start rebuilds the metadata from the log)", name, cause)
}

// holdsTable reports whether a table is part of the state.
func holdsTable(bdb *badger.DB, id uint64) bool {
	return slices.ContainsFunc(bdb.Tables(), func(t badger.TableInfo) bool { return t.ID == id })
}
