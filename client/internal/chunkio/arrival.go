package chunkio

import (
	"context"
	"sync"
	"time"

	"dfs/internal/dfs"
	"dfs/internal/dfserr"
)

// A read has no fixed timeout, because on a slow link its reply follows the replies to all earlier
// requests. Its timer therefore restarts as long as bytes arrive from its server. Those bytes may
// belong to other reads while this one waits for a disk. But replies share a connection fairly, so
// once several times the outstanding bytes have arrived, this reply should have been among them.

const (
	// arrivalShare is the multiple of the outstanding bytes that may arrive before the reply.
	arrivalShare = 4
	// arrivalLeast is how many bytes must arrive within AckTimeout to count as progress. It exceeds
	// the traffic of write acknowledgements.
	arrivalLeast = 64 * dfs.KiB
)

// errOverdue reports that a reply has stopped making progress.
var errOverdue = dfserr.Errorf(context.DeadlineExceeded, "the reply has stalled")

// arrival tracks the progress of one read's reply. It is not safe for concurrent use.
type arrival struct {
	x        *IO
	r        Replica
	s        *server
	begun    int64     // bytes received from the server before the read
	seen     int64     // bytes received as of the last look
	maxAsked int64     // peak of the bytes outstanding at the server, including this read
	at       time.Time // time of the last look that found progress
}

// expect starts tracking a read of n bytes that is about to be sent.
func (x *IO) expect(r Replica, s *server, n int64) arrival {
	seen := x.pool.Traffic(r.Addr, r.Server).Received
	return arrival{x: x, r: r, s: s, begun: seen, seen: seen, maxAsked: n}
}

// look returns the bytes received since the last look, or 0 if they can no longer count as progress
// of this read.
func (a *arrival) look() int64 {
	now := a.x.pool.Traffic(a.r.Addr, a.r.Server).Received
	came := now - a.seen
	a.seen = now
	a.maxAsked = max(a.maxAsked, a.s.asked.Load())
	if now-a.begun >= arrivalShare*a.maxAsked {
		return 0
	}
	if came > 0 {
		a.at = time.Now()
	}
	return came
}

// readTimer cancels a read that makes no progress for the time wait.
type readTimer struct {
	end  func(error)
	wait time.Duration

	mu     sync.Mutex
	answer arrival     // guarded by mu
	timer  *time.Timer // guarded by mu
}

// await returns a context for a read of n bytes. It ends with errOverdue when the reply stalls.
func (x *IO) await(ctx context.Context, r Replica, s *server, n int64) (context.Context, context.CancelFunc) {
	ctx, cancel := context.WithTimeout(ctx, slowFactor*x.cfg.OpTimeout) // without one, the pool sets its own
	ctx, end := context.WithCancelCause(ctx)
	p := &readTimer{end: end, wait: min(x.cfg.AckTimeout, x.cfg.OpTimeout), answer: x.expect(r, s, n)}
	p.mu.Lock()
	defer p.mu.Unlock()
	p.timer = time.AfterFunc(p.wait, p.look)
	return ctx, func() {
		p.timer.Stop()
		end(nil)
		cancel()
	}
}

func (t *readTimer) look() {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.answer.look() >= arrivalLeast {
		t.timer.Reset(t.wait)
		return
	}
	t.end(dfserr.Errorf(errOverdue, "%s has sent nothing for %v", t.answer.r.Addr, t.wait))
}
