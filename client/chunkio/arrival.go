package chunkio

import (
	"context"
	"sync"
	"time"

	"dfs/internal/dfs"
	"dfs/internal/dfserr"
)

// How long the answer to a read may take is not known beforehand: on a slow link it comes after all
// that was asked for before it. So the clock of a read begins anew as long as bytes come from its
// server. They may be those of other reads, while a disk keeps this one waiting; but answers take
// turns on a connection, and once several times as much has come as was asked for when the read
// began, its own should have been there.

const (
	// arrivalShare is how many times as much may come first as was asked for.
	arrivalShare = 4
	// arrivalLeast is what must come within an AckTimeout to count as progress, in bytes: more than
	// acknowledgements of writes.
	arrivalLeast = 64 * dfs.KiB
)

// errOverdue says that an answer is not on its way any more.
var errOverdue = dfserr.Errorf(context.DeadlineExceeded, "nothing comes")

// arrival follows the answer to one read. Not safe for concurrent use.
type arrival struct {
	x      *IO
	r      Replica
	s      *server
	begun  int64     // bytes that had come from the server before
	seen   int64     // the same at the last look
	maxAsked int64     // the most that was asked of it at a time meanwhile, with this read
	at     time.Time // of the last look that found something new
}

// expect begins to follow the answer to a read of n bytes that is about to be sent.
func (x *IO) expect(r Replica, s *server, n int64) arrival {
	seen := x.pool.Traffic(r.Addr, r.Server).Received
	return arrival{x: x, r: r, s: s, begun: seen, seen: seen, maxAsked: n}
}

// look returns how many bytes have come since the last look, 0 when the answer cannot be among
// them.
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

// readTimer ends a read when nothing of the answer has come for AckTimeout.
type readTimer struct {
	end func(error)

	mu     sync.Mutex
	answer arrival     // guarded by mu
	timer  *time.Timer // guarded by mu
}

// await returns a context for a read of n bytes, which ends by errOverdue when nothing of the
// answer comes any more.
func (x *IO) await(ctx context.Context, r Replica, s *server, n int64) (context.Context, context.CancelFunc) {
	ctx, cancel := context.WithTimeout(ctx, x.cfg.OpTimeout)
	ctx, end := context.WithCancelCause(ctx)
	p := &readTimer{end: end, answer: x.expect(r, s, n)}
	p.mu.Lock()
	defer p.mu.Unlock()
	p.timer = time.AfterFunc(x.cfg.AckTimeout, p.look)
	return ctx, func() {
		p.timer.Stop()
		end(nil)
		cancel()
	}
}

func (p *readTimer) look() {
	p.mu.Lock()
	defer p.mu.Unlock()
	wait := p.answer.x.cfg.AckTimeout
	if p.answer.look() >= arrivalLeast {
		p.timer.Reset(wait)
		return
	}
	p.end(dfserr.Errorf(errOverdue, "%s has sent nothing for %v", p.answer.r.Addr, wait))
}
