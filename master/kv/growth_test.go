package kv

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"testing"
	"time"

	"dfs/internal/suite"
)

// TestNotRenewedWhileShrinking checks that no renewal runs during a mass deletion, even if it
// pauses at times, and that one runs afterwards.
func TestNotRenewedWhileShrinking(t *testing.T) {
	const mib = 1 << 20
	g, s, now := &growth{}, shrinkDetector{}, time.Unix(1000, 0)
	g.live.Store(2000 * mib)
	look := func(deleted, overwritten int64) bool {
		now = now.Add(checkInterval)
		g.live.Add(-deleted * mib)
		g.stale.Add((deleted + overwritten) * mib)
		return g.due(1000, false, s.observe(g.live.Load(), now))
	}
	look(0, 0)
	for i := range 199 {
		deleted := int64(20)
		if i%5 > 2 {
			deleted = 0
		}
		if look(deleted, 0) {
			t.Fatalf("renewed after %d looks, when %d MiB were left", i, g.live.Load()/mib)
		}
	}
	ticks := 0
	for ; !look(0, 0); ticks++ {
		if ticks > 10 {
			t.Fatal("not renewed after the removal")
		}
	}
	if ticks == 0 {
		t.Error("renewed during a pause")
	}

	const emptyFile = 170 // what an inode and a name without a value weigh
	s = shrinkDetector{}
	s.observe(2000*mib, now)
	if s.observe(2000*mib-2000*emptyFile, now) == 0 {
		t.Error("the removal of 2,000 empty files in a second is not noticed")
	}

	*g, s = growth{}, shrinkDetector{}
	g.live.Store(2000 * mib)
	look(0, 0)
	for ticks = 0; !look(2, 50); ticks++ {
		if ticks > 60 {
			t.Fatal("others' history grows without end beside a slow removal")
		}
	}
	if ticks < 30 {
		t.Errorf("renewed after %d looks", ticks)
	}
}

// TestRenewalCancelledWhileShrinking checks that a running renewal is cancelled when a mass
// deletion starts, unless history has grown too large by then.
func TestRenewalCancelledWhileShrinking(t *testing.T) {
	suite.Long(t)
	const keys, step = 8 << 10, 128
	// change gives keys up to n a value, or deletes them.
	change := func(db *DB, n int, value string) {
		for from := 0; from < n; from += step {
			var pairs []string
			for i := from; i < from+step; i++ {
				pairs = append(pairs, fmt.Sprint("k", i), value)
			}
			put(t, db, db.w.index+1, pairs...)
		}
	}
	for _, c := range []struct {
		name    string
		deleted int
		history int64
		want    error
	}{
		{"little is deleted", step, 0, nil},
		{"much is deleted", keys / 2, 0, context.Canceled},
		{"much is deleted, and there is too much history", keys / 2, 1 << 30, nil},
	} {
		t.Run(c.name, func(t *testing.T) {
			ticks, asked := make(chan time.Time), 0
			var db *DB
			opts := small
			opts.CheckSpace = func(int64) error {
				if asked++; asked != 2 { // the copy is under way
					return nil
				}
				change(db, c.deleted, "")
				db.growth.stale.Add(c.history)
				now := time.Now()
				ticks <- now
				ticks <- now.Add(checkInterval) // once this tick is received, the first has been handled
				return nil
			}
			db = mustOpen(t, t.TempDir(), opts)
			change(db, keys, strings.Repeat("v", 1000))
			var deleted shrinkDetector
			deleted.observe(db.growth.live.Load(), time.Now())
			if err := db.renewUnlessDeleted(t.Context(), func(context.Context) {}, ticks, &deleted); !errors.Is(err, c.want) {
				t.Errorf("renewed: %v, want %v", err, c.want)
			}
			db.retiring.Wait()
			if got := generations(t, db.dir); len(got) != 1 || db.Err() != nil {
				t.Errorf("left %v, %v", got, db.Err())
			}
			must(t, db.VerifyHash(t.Context()))
			must(t, db.Close())
		})
	}
}
