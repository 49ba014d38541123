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

// growth knows how much of what Badger keeps is the state and how much is history: older versions,
// and the markers of deleted keys. Sizes are in bytes, of keys and values as they are before
// compression. Safe for concurrent use.
type growth struct {
	live, stale atomic.Int64
	skipped     atomic.Int64 // versions and markers that reads had to pass since the last renewal
}

// versionOverhead is what a version takes besides its key and value.
const versionOverhead = 32

func weight(key, value []byte) int64 { return int64(len(key)+len(value)) + versionOverhead }

// delta is what one transaction changes in a growth.
type delta struct{ live, stale int64 }

// add counts a new value.
func (d *delta) add(key, value []byte) { d.live += weight(key, value) }

// replace counts a value that is history from now on.
func (d *delta) replace(key, value []byte) {
	d.live -= weight(key, value)
	d.stale += weight(key, value)
}

// mark counts the marker of a deletion.
func (d *delta) mark(key []byte) { d.stale += weight(key, nil) }

// appliedWeight is that of an applied record: each transaction leaves one behind.
const appliedWeight = appliedSize + versionOverhead

func (g *growth) add(d delta) {
	g.live.Add(d.live)
	g.stale.Add(d.stale + appliedWeight)
}

// Bytes estimates what the keys and values of the state take, without history.
func (db *DB) Bytes() int64 { return max(0, db.growth.live.Load()) }

// estimate estimates both parts of a generation that holds keys live keys, from what its tables say of
// themselves.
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

// When history is worth a renewal, which costs as much as there is state. Either rule makes it a
// constant cost for each write, or for each version that a read has to pass.
const (
	// maxStale is how much history there may be, besides as much as there is state, while the
	// master is busy.
	maxStale = 32 << 20
	// quietStale and quietShare take the place of maxStale once nothing much happens: history goes
	// when it has grown to this, and to that part of the state.
	quietStale = 256 << 10
	quietShare = 4
	// skipsPerKey is how many versions reads may pass for each key of the state, and for
	// passesFree keys more. Copying a key takes a few times as long.
	skipsPerKey   = 16
	skipsFreeKeys = 10_000
)

// due reports whether history has outgrown the state. shrunkFrom is how much state there was before
// much of it began to be deleted, while that goes on, else 0: what a renewal copies then may be
// gone before it ends, and the deleted take no more room than they did.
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

// shrinkDetector notices that much is being deleted.
type shrinkDetector struct {
	last, from int64
	until      time.Time
}

const (
	// shrinksBy is how much state has to go between two looks: 1,500 empty files.
	shrinksBy = 256 << 10
	// shrinksFor is how long that counts: deletions pause now and then.
	shrinksFor = 5 * time.Second
)

// observe returns how much state there was before it began to shrink, 0 when it does not. live is how
// much there is now.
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
	// checkInterval is how often Tidy looks.
	checkInterval = time.Second
	// quietIndexes is how many indexes at most are applied between two looks when nothing much
	// happens.
	quietIndexes = 100
	// renewRetryDelay is how long a renewal that could not be made is put off.
	renewRetryDelay = time.Minute
)

// tidyAfter is how long Tidy waits at first: a cluster that has just been started needs the
// processors.
const tidyAfter = 10 * time.Second

// Tidy keeps what is on disk in proportion to the state, until ctx ends: when older versions and
// markers of deleted keys outweigh it, the state is renewed without them (see Renew). From now on
// only the newest state, what is pinned, and open views can be read. It must have returned before
// Close. repin is called before each renewal, which copies pinned states, too: who pins a state
// that may be replaced by the newest does that then.
func (db *DB) Tidy(ctx context.Context, repin func(context.Context)) {
	tick := time.NewTicker(checkInterval)
	defer tick.Stop()
	seen := dfs.Index(0) // at the last look
	var deleted shrinkDetector
	after := time.Now().Add(db.tidyAfter) // when the next renewal may come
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
			// Either the state is damaged or its copy is. The hash knows.
			err = errors.Join(err, db.VerifyHash(ctx))
		}
		switch {
		case ctx.Err() != nil || db.Err() != nil:
			return
		case errors.Is(err, context.Canceled):
			db.opts.Logger.Debug("gave up renewing the metadata, of which much is being deleted", "keys", db.Keys())
		case err != nil:
			after = time.Now().Add(renewRetryDelay)
			db.opts.Logger.Warn("old versions of metadata stay on the disk for now", "bytes", db.growth.stale.Load(), "error", err)
		}
	}
}

// renewUnlessDeleted is repin and Renew, but gives up, with context.Canceled, when so much is
// deleted meanwhile that nobody would begin now: the copy takes the processors from the removal,
// and holds what is already gone.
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
