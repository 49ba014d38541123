package pending

import (
	"context"
	"slices"
	"time"

	"google.golang.org/protobuf/proto"

	"dfs/client/internal/masters"
	dfsv1 "dfs/proto/dfs/v1"
)

// A close need not wait for a commit if the masters have logged the changes as intents, because the
// leader commits those if the client does not (docs/design/intents.md). The client sends them in
// rounds, one at a time, and the closes that wait share a round.

// After a round has failed or was slower than the commit, closes wait for their commits for a
// while. That pause doubles each time, from firstPause to longestPause.
const (
	firstPause   = 10 * time.Millisecond
	longestPause = 2 * time.Second
)

// intents tracks the changes that the masters have logged.
type intents struct {
	logged   uint64            // changes up to this seq are logged, committed or void
	sent     uint64            // changes up to this seq may be logged
	round    *round            // nil if none is in flight
	contents []*WitnessedClose // wait for the next round

	pause           time.Duration // the latest one; 0 after a good round
	warned          bool          // of a long series of pauses
	pausedUntil     time.Time
	noContentsUntil time.Time // the leader has refused contents
}

// paused reports whether closes should not try intents now.
func (in *intents) paused(now time.Time) bool {
	return now.Before(in.pausedUntil) || in.round != nil && in.round.failed
}

// round is one attempt to log intents.
type round struct {
	after, upTo uint64 // the numbers of the change that precedes it, and of its last
	names       *dfsv1.ChangeNamesRequest
	contents    []*WitnessedClose

	late   bool // a voter is late, so the closes also hurry their commits
	failed bool // it has failed, or a commit was faster
}

// awaitLogged waits until all changes up to seq would survive this client's death, because the
// leader has committed them or the masters have logged them.
func (q *changeQueue) awaitLogged(ctx context.Context, seq uint64) error {
	if q.awaitRounds(ctx, seq, func() bool { return max(q.doneSeq, q.intents.logged) >= seq }, q.sendNow) {
		return nil
	}
	return q.awaitCommitToClose(ctx, seq)
}

// awaitRounds logs the changes up to seq and any contents, until safe reports true. It returns
// false if intents do not achieve that. It calls hurry if the commit might be faster. Both
// functions run under mu.
func (q *changeQueue) awaitRounds(ctx context.Context, seq uint64, safe func() bool, hurry func()) bool {
	q.mu.Lock()
	defer q.mu.Unlock()
	var r *round
	for !safe() {
		if ctx.Err() != nil || r != nil && r.failed || q.intents.paused(time.Now()) {
			return false
		}
		if r = q.intents.round; r == nil {
			if r = q.beginRoundLocked(seq); r == nil {
				return false
			}
		}
		if r.late {
			hurry()
		}
		wake := q.answer.Next()
		q.mu.Unlock()
		select {
		case <-wake:
		case <-ctx.Done():
		}
		q.mu.Lock()
	}
	if r != nil && r == q.intents.round && r.late {
		q.failLocked(r)
	}
	return true
}

// failLocked makes the closes give up a round, and pauses further ones.
func (q *changeQueue) failLocked(r *round) {
	if in := &q.intents; !r.failed {
		in.pause = min(max(2*in.pause, firstPause), longestPause)
		in.pausedUntil = time.Now().Add(in.pause)
	}
	r.failed = true
	q.answer.Notify()
}

// mayBeClosed reports whether a close that depends on an uncommitted change may have succeeded: the
// close did not wait, or the masters have accepted the change as an intent, or may be doing so now.
func (q *changeQueue) mayBeClosed(ch *change) bool {
	q.mu.Lock()
	defer q.mu.Unlock()
	return ch.seq <= max(q.intents.logged, q.closes.seq) || q.intents.round != nil
}

// beginRoundLocked starts a round with the changes that are neither committed nor logged, as many
// as fit. It returns nil if the client has no session, or if the round would not reach seq.
func (q *changeQueue) beginRoundLocked(seq uint64) *round {
	in, s := &q.intents, q.cfg.Masters.Session()
	if s == nil {
		return nil
	}
	r := &round{names: &dfsv1.ChangeNamesRequest{}}
	bytes := 0
	for _, ch := range slices.Concat(q.committing, q.unsent) {
		if ch.seq > in.logged && !ch.void {
			if bytes += proto.Size(ch.msg); full(r.names, len(r.names.GetChanges()), ch, bytes) {
				break
			}
			q.carryLocked(r.names, ch)
		} else if !ch.void {
			r.after = ch.seq
		}
		r.upTo = ch.seq
	}
	if max(r.upTo, q.doneSeq, in.logged) < seq {
		return nil
	}
	q.takeContentsLocked(r, bytes)
	if len(r.names.GetChanges())+len(r.contents) == 0 && r.upTo <= in.logged {
		return nil
	}
	in.sent, in.round = max(in.sent, r.upTo), r
	q.cfg.Tasks.Go(func() { q.runRound(s, r) })
	return r
}

// runRound sends a round, and records its outcome.
func (q *changeQueue) runRound(s *masters.Session, r *round) {
	reply, err := q.witness(s, r)
	q.mu.Lock()
	defer q.mu.Unlock()
	in := &q.intents
	in.round = nil
	for _, c := range r.contents {
		c.endRoundLocked(err == nil && !reply.GetNoContents())
	}
	if reply.GetNoContents() {
		in.noContentsUntil = time.Now().Add(longestPause)
	}
	if err != nil {
		if q.cfg.Masters.Witnesses() && in.pause == longestPause && !in.warned {
			q.cfg.Logger.Warn("closes of small files are slow, because not all masters log them; see 'dfs admin masters'", "error", err)
			in.warned = true
		}
		q.failLocked(r)
		return
	}
	if in.logged = max(in.logged, r.upTo); !r.failed {
		in.pause, in.warned = 0, false
	}
	q.answer.Notify()
}

// witness sends a round to all voters.
func (q *changeQueue) witness(s *masters.Session, r *round) (*dfsv1.WitnessReply, error) {
	req := &dfsv1.WitnessRequest{Session: s.ID, Changes: r.names.GetChanges(), Rights: r.names.GetRights(), After: r.after}
	for _, c := range r.contents {
		req.Contents = append(req.Contents, c.content)
	}
	return q.cfg.Masters.Witness(q.cfg.Tasks.Life, req, func() {
		q.mu.Lock()
		defer q.mu.Unlock()
		r.late = true
		q.answer.Notify()
	})
}
