package pending

import (
	"testing"
	"time"
)

func TestGathering(t *testing.T) {
	const ms = time.Millisecond
	var g gathering
	now := time.Now()
	commit := func(closes int, takes time.Duration) {
		now = now.Add(takes)
		g.committed(closes, now.Add(-takes), now)
	}
	arrive := func(why string, after, want time.Duration) {
		t.Helper()
		now = now.Add(after)
		if g.arrive(now); g.delay(now) != want {
			t.Errorf("%s: the batch waits %v, want %v", why, g.delay(now), want)
		}
	}
	for range 3 {
		commit(1, 3*ms)
		arrive("a single writer", ms, 0)
	}
	commit(2, 3*ms)
	arrive("one of two writers", ms, 2*ms)
	arrive("both writers", ms, 0)
	commit(2, time.Second)
	arrive("one of two writers after a slow commit", ms, changesDelay-ms)
	arrive("the other, too late", changesDelay, 0)
	commit(2, 3*ms)
	arrive("one of two writers that were slow", ms, 0)
	arrive("the other, in time", ms, 0)
	commit(2, 3*ms)
	arrive("one of two writers that are fast again", ms, 2*ms)
}
