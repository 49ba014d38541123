package pending

import (
	"context"
	"slices"
	"time"

	"dfs/internal/async"
)

// One batch is in flight at a time. If it left as soon as a close waited for it, threads that write
// small files in parallel would fall into two groups that take turns. Each close would wait for the
// other group's commit and then for its own. So while the threads that a commit releases have
// closed their next files in less time than a commit takes, the next batch waits for them. All
// threads then share one commit.

// gathering decides when a batch leaves for which closes are waiting.
type gathering struct {
	released int       // closes that the last batch has released
	until    time.Time // the end of that batch, plus the time that it took
	arrived  int       // closes that have begun to wait between that end and until
	prompt   bool      // after the batch before it, as many closes arrived in time as it had released
}

// arrive records that a close has begun to wait.
func (g *gathering) arrive(now time.Time) {
	if now.Before(g.until) {
		g.arrived++
	}
}

// committed records the end of a batch that was sent at sentAt, and for which closes have waited.
func (g *gathering) committed(closes int, sentAt, now time.Time) {
	*g = gathering{
		released: closes, until: now.Add(min(now.Sub(sentAt), changesDelay)),
		prompt: g.released > 0 && g.arrived >= g.released,
	}
}

// delay returns how much longer the waiting closes should wait for others.
func (g *gathering) delay(now time.Time) time.Duration {
	if !g.prompt || g.arrived >= g.released {
		return 0
	}
	return max(0, g.until.Sub(now))
}

// closesOf counts the changes for which a close waits.
func closesOf(changes []*change) (n int) {
	for _, ch := range changes {
		if ch.closing {
			n++
		}
	}
	return n
}

// awaitCommitToClose is awaitCommit for a close, whose batch may wait for other closes.
func (q *changeQueue) awaitCommitToClose(ctx context.Context, seq uint64) error {
	q.mu.Lock()
	if i := slices.IndexFunc(q.unsent, func(ch *change) bool { return ch.seq == seq }); i >= 0 && !q.unsent[i].closing {
		q.unsent[i].closing = true
		q.gathering.arrive(time.Now())
		async.Wake(q.closing)
	}
	q.mu.Unlock()
	return q.awaitCommit(ctx, seq, false)
}
