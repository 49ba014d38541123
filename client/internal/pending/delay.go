package pending

import (
	"slices"
	"time"

	"dfs/internal/async"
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

// sendNow ends the wait of the next batch.
func (q *changeQueue) sendNow() { async.Wake(q.hurry) }

// enqueueLocked adds a change to the queue. It discards a sendNow that found the queue empty, which
// would send the change alone: a new file would be committed without its bytes or its chunk.
func (q *changeQueue) enqueueLocked(ch *change) {
	if len(q.unsent) == 0 {
		select {
		case <-q.hurry:
		default:
		}
	}
	if q.unsent = append(q.unsent, ch); len(q.unsent) >= batchChanges {
		q.sendNow()
	}
	q.sendLocked()
}

// awaitBatch returns when the next batch is due.
func (q *changeQueue) awaitBatch() {
	for due := time.Now().Add(changesDelay); ; {
		q.mu.Lock()
		now := time.Now()
		if !now.Before(due) {
			due = now.Add(q.delayLocked(now))
		}
		wait := due.Sub(now)
		if closesOf(q.unsent) > 0 {
			wait = min(wait, q.gathering.delay(now))
		}
		q.mu.Unlock()
		if wait <= 0 {
			return
		}
		select {
		case <-q.hurry:
			return
		case <-q.cfg.Tasks.Life.Done():
			return
		case <-q.closing:
		case <-time.After(wait):
		}
	}
}

// delayLocked returns how much longer the queue may wait after its first changesDelay, which may
// have begun before the oldest change was made. The result is at most changesDelay, so that a
// change that arrives meanwhile is not late.
func (q *changeQueue) delayLocked(now time.Time) time.Duration {
	if len(q.unsent) == 0 || len(q.unsent) >= batchChanges {
		return 0
	}
	wait := min(changesDelay, longDelay-now.Sub(q.unsent[0].queuedAt))
	if i := slices.IndexFunc(q.unsent, func(ch *change) bool { return !q.mayWaitLocked(ch) }); i >= 0 {
		wait = min(wait, changesDelay-now.Sub(q.unsent[i].queuedAt))
	}
	return max(wait, 0)
}

// mayWaitLocked reports whether a change may wait for longDelay. The masters must have it or its
// effect as an intent, or be about to, unless the user has accepted its loss with AsyncClose. No
// other session may be waiting for its delegations.
func (q *changeQueue) mayWaitLocked(ch *change) bool {
	recalled := slices.ContainsFunc(ch.delegations, func(d *delegation) bool { return d.recalled })
	r := q.intents.round
	covered := ch.seq <= q.intents.logged || r != nil && !r.failed && ch.seq <= r.upTo || ch.file != nil && ch.file.closing != nil && !ch.file.hurried
	return !ch.urgent && !recalled && (covered || q.cfg.AsyncClose)
}
