package pending

import (
	"slices"
	"time"
)

// This file decides how long queued changes wait for their batch to fill. Each batch costs a Raft
// entry, and so a sync on every master.

const (
	// changesDelay is how long a change waits, unless a call waits for it.
	changesDelay = 5 * time.Millisecond
	// longDelay replaces changesDelay for the changes that mayWaitLocked selects. It is well below
	// the half second within which intents must be durable.
	longDelay = 100 * time.Millisecond
)

// enqueueLocked adds a change to the queue. It discards a Hurry that found the queue empty, which
// would send the change alone: a new file would be committed without its bytes or its chunk.
func (l *Log) enqueueLocked(ch *change) {
	if len(l.queue) == 0 {
		select {
		case <-l.hurry:
		default:
		}
	}
	if l.queue = append(l.queue, ch); len(l.queue) >= batchChanges {
		l.Hurry()
	}
	l.sendLocked()
}

// awaitBatch returns when the next batch is due.
func (l *Log) awaitBatch() {
	for due := time.Now().Add(changesDelay); ; {
		l.mu.Lock()
		now := time.Now()
		if !now.Before(due) {
			due = now.Add(l.delayLocked(now))
		}
		wait := due.Sub(now)
		if closesOf(l.queue) > 0 {
			wait = min(wait, l.gathering.delay(now))
		}
		l.mu.Unlock()
		if wait <= 0 {
			return
		}
		select {
		case <-l.hurry:
			return
		case <-l.cfg.Tasks.Life.Done():
			return
		case <-l.closing:
		case <-time.After(wait):
		}
	}
}

// delayLocked returns how much longer the queue may wait after its first changesDelay, which may
// have begun before the oldest change was made. The result is at most changesDelay, so that a
// change that arrives meanwhile is not late.
func (l *Log) delayLocked(now time.Time) time.Duration {
	if len(l.queue) == 0 || len(l.queue) >= batchChanges {
		return 0
	}
	wait := min(changesDelay, longDelay-now.Sub(l.queue[0].queuedAt))
	if i := slices.IndexFunc(l.queue, func(ch *change) bool { return !l.mayWaitLocked(ch) }); i >= 0 {
		wait = min(wait, changesDelay-now.Sub(l.queue[i].queuedAt))
	}
	return max(wait, 0)
}

// mayWaitLocked reports whether a change may wait for longDelay. The leader must have it as an
// intent, unless the user has accepted its loss with AsyncClose. No other session may be waiting
// for its delegations.
func (l *Log) mayWaitLocked(ch *change) bool {
	recalled := slices.ContainsFunc(ch.delegations, func(d *delegation) bool { return d.recalled })
	return !ch.urgent && !recalled && (ch.seq <= l.intents.logged || l.cfg.AsyncClose)
}
