package pending

import (
	"testing"
	"time"
)

func TestBatchDelay(t *testing.T) {
	const ms = time.Millisecond
	now := time.Now()
	aged := func(age time.Duration) *change { return &change{queuedAt: now.Add(-age)} }
	full := make([]*change, batchChanges)
	for i := range full {
		full[i] = aged(0)
	}
	for _, c := range []struct {
		name    string
		queue   []*change
		intents uint64 // how many of the changes the leader has
		async   bool
		want    time.Duration
	}{
		{name: "no changes"},
		{name: "a young change", queue: []*change{aged(ms)}, want: 4 * ms},
		{name: "a due change", queue: []*change{aged(5 * ms), aged(0)}},
		{name: "a young intent", queue: []*change{aged(5 * ms)}, intents: 1, want: 5 * ms},
		{name: "an intent that is nearly due", queue: []*change{aged(98 * ms), aged(0)}, intents: 2, want: 2 * ms},
		{name: "an intent that is due", queue: []*change{aged(101 * ms)}, intents: 1},
		{name: "a young change after an intent", queue: []*change{aged(50 * ms), aged(2 * ms), aged(0)}, intents: 1, want: 3 * ms},
		{name: "a due change after an intent", queue: []*change{aged(50 * ms), aged(5 * ms)}, intents: 1},
		{name: "an urgent intent", queue: []*change{{queuedAt: now.Add(-5 * ms), urgent: true}}, intents: 1},
		{name: "a recall", queue: []*change{{queuedAt: now.Add(-5 * ms), delegations: []*delegation{{recalled: true}}}}, intents: 1},
		{name: "asynchronous close", queue: []*change{aged(50 * ms)}, async: true, want: 5 * ms},
		{name: "asynchronous close, due", queue: []*change{aged(100 * ms)}, async: true},
		{name: "a full batch", queue: full, intents: batchChanges},
	} {
		l := New(Config{AsyncClose: c.async})
		l.queue.unsent, l.queue.intents.logged = c.queue, c.intents
		for i, ch := range c.queue {
			ch.seq = uint64(i + 1)
		}
		if got := l.queue.delayLocked(now); got != c.want {
			t.Errorf("%s: the queue waits %v more, want %v", c.name, got, c.want)
		}
	}
}
