package kv

import (
	"context"
	"errors"
	"sync/atomic"
	"time"

	"github.com/dgraph-io/badger/v4"

	"dfs/internal/dfs"
	"dfs/internal/dfserr"
)

// growth tracks how much of Badger's data is live state and how much is history, that is, old
// versions and tombstones. Sizes are in bytes of uncompressed keys and values. It is safe for
// concurrent use.
type growth struct {
	live, stale atomic.Int64
	skipped     atomic.Int64 // old versions and tombstones that reads have skipped since the last renewal
}

// versionOverhead is the size of a version without its key and value.
const versionOverhead = 32

func weight(key, value []byte) int64 { return int64(len(key)+len(value)) + versionOverhead }

// delta is one transaction's effect on a growth.
type delta struct{ live, stale int64 }

// add counts a new value.
func (d *delta) add(key, value []byte) { d.live += weight(key, value) }

// replace counts a value that becomes history.
func (d *delta) replace(key, value []byte) {
	d.live -= weight(key, value)
	d.stale += weight(key, value)
}

// mark counts a tombstone.
func (d *delta) mark(key []byte) { d.stale += weight(key, nil) }

// appliedWeight is the weight of an applied record. Each transaction turns one into history.
const appliedWeight = appliedSize + versionOverhead

func (g *growth) add(d delta) {
	g.live.Add(d.live)
	g.stale.Add(d.stale + appliedWeight)
}

// Bytes estimates the size of the state's keys and values, without history.
func (db *DB) Bytes() int64 { return max(0, db.growth.live.Load()) }

// estimate initializes the live and stale sizes from the metadata of a generation's tables and its
// number of live keys.
func (g *growth) estimate(bdb *badger.DB, keys uint64) {
	var bytes, versions int64
	for _, t := range bdb.Tables() {
		bytes += int64(t.UncompressedSize)
		versions += int64(t.KeyCount)
	}
	live := bytes
	if versions > int64(keys) {
		live = int64(float64(bytes) / float64(versions) * float64(keys))
	}
	g.live.Store(live)
	g.stale.Store(bytes - live)
	g.skipped.Store(0)
}

// Thresholds for a renewal, whose cost is proportional to the size of the state. Each rule
// amortizes that to a constant cost per write, or per version that a read skips.
const (
	// While the master is busy, a renewal is due when history exceeds both maxStale and the live
	// state.
	maxStale = 32 << 20
	// While the master is nearly idle, a renewal is due when history reaches both quietStale and
	// 1/quietShare of the live state.
	quietStale = 256 << 10
	quietShare = 4
	// A renewal is also due when reads have skipped skipsPerKey versions for each live key and for
	// skipsFreeKeys more. Copying a key takes a few times as long.
	skipsPerKey   = 16
	skipsFreeKeys = 10_000
)

// due reports whether history has outgrown the state. During a mass deletion, shrunkFrom is the
// size of the state before it began, and otherwise 0. The threshold is then higher: a renewal would
// copy keys that may be deleted before it ends, and deleted keys take no more space than they did
// before.
func (g *growth) due(keys uint64, quiet bool, shrunkFrom int64) bool {
	live, stale := g.live.Load(), g.stale.Load()
	if shrunkFrom > 0 {
		return live+stale > 2*max(shrunkFrom, maxStale)
	}
	if stale > max(live, maxStale) {
		return true
	}
	if stale < quietStale {
		return false
	}
	return quiet && stale > live/quietShare || g.skipped.Load() > skipsPerKey*(int64(keys)+skipsFreeKeys)
}

// shrinkDetector detects a mass deletion.
type shrinkDetector struct {
	last, from int64
	until      time.Time
}

const (
	// shrinksBy is how much the state must shrink between two checks: about 1,500 empty files.
	shrinksBy = 256 << 10
	// shrinksFor is how long a mass deletion then counts as ongoing, because deletions pause at
	// times.
	shrinksFor = 5 * time.Second
)

// observe takes the current size of the state. It returns the size before the state began to
// shrink, or 0 if it is not shrinking.
func (s *shrinkDetector) observe(live int64, now time.Time) int64 {
	switch {
	case s.last-live > shrinksBy:
		if s.from == 0 {
			s.from = s.last
		}
		s.until = now.Add(shrinksFor)
	case now.After(s.until):
		s.from = 0
	}
	s.last = live
	return s.from
}

const (
	// checkInterval is how often the renewal loop checks the thresholds.
	checkInterval = time.Second
	// The master counts as nearly idle if it applies at most quietIndexes between two checks.
	quietIndexes = 100
	// renewRetryDelay is the delay after a failed renewal.
	renewRetryDelay = time.Minute
)

// firstRenewalAfter delays the first renewal, because a cluster that has just started needs the
// CPU.
const firstRenewalAfter = 10 * time.Second

// RenewLoop keeps the size on disk proportional to the state until ctx ends: it calls Renew when
// old versions and tombstones outweigh the state. Once it runs, only the newest state, pinned
// states and open views are readable. It must return before Close is called. A renewal also copies
// pinned states, so repin is called before each one to let the caller move its pins to the newest
// state.
func (db *DB) RenewLoop(ctx context.Context, repin func(context.Context)) {
	tick := time.NewTicker(checkInterval)
	defer tick.Stop()
	seen := dfs.Index(0) // the applied index at the last check
	var deleted shrinkDetector
	after := time.Now().Add(db.firstRenewalAfter) // earliest time of the next renewal
	for {
		select {
		case <-tick.C:
		case <-ctx.Done():
			return
		}
		now := db.Applied()
		quiet := now <= seen+quietIndexes
		seen = now
		db.SetDiscard(now)
		shrunkFrom := deleted.observe(db.growth.live.Load(), time.Now())
		if time.Now().Before(after) || !db.growth.due(db.Keys(), quiet, shrunkFrom) {
			continue
		}
		err := db.renewUnlessDeleted(ctx, repin, tick.C, &deleted)
		if errors.Is(err, dfserr.ErrCorrupt) {
			// Either the state or its copy is damaged. The state hash shows which.
			err = errors.Join(err, db.VerifyHash(ctx))
		}
		switch {
		case ctx.Err() != nil || db.Err() != nil:
			return
		case errors.Is(err, context.Canceled):
			db.opts.Logger.Debug("postponed metadata compaction while many keys are being deleted", "keys", db.Keys())
		case err != nil:
			after = time.Now().Add(renewRetryDelay)
			db.opts.Logger.Warn("cannot compact metadata; old versions remain on disk", "bytes", db.growth.stale.Load(), "error", err)
		}
	}
}

// renewUnlessDeleted calls repin and Renew. It aborts with context.Canceled if a mass deletion
// starts and the renewal is no longer due, because the copy would take CPU from the deletion and
// contain deleted keys.
func (db *DB) renewUnlessDeleted(ctx context.Context, repin func(context.Context), ticks <-chan time.Time, deleted *shrinkDetector) error {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	done := make(chan error, 1)
	go func() {
		repin(ctx)
		done <- db.Renew(ctx)
	}()
	for {
		select {
		case err := <-done:
			return err
		case now := <-ticks:
			if shrunkFrom := deleted.observe(db.growth.live.Load(), now); shrunkFrom > 0 && !db.growth.due(db.Keys(), false, shrunkFrom) {
				cancel()
			}
		}
	}
}
