package chunkio

import (
	"context"
	"errors"
	"maps"
	"slices"
	"time"

	"dfs/internal/async"
	"dfs/internal/dfs"
	"dfs/internal/dfserr"
)

// The leader replaces a primary whose link is slow. That server can refuse a mutation only once it
// has arrived, which may take minutes for a whole window.

// reportWaitAfter is how long a client waits for an answer before it tells the leader, and
// how often it repeats that.
const reportWaitAfter = 5 * time.Second

// exchange is a stream or a unary call to a primary.
type exchange interface {
	// waitingSince returns the chunks that have waited without an answer since the given time.
	waitingSince(since time.Time) []waiter
	// abort ends the exchange, because the leader has replaced its stopped server.
	abort()
}

// waiter is a chunk's part of an exchange.
type waiter interface {
	Location() Location
	// follow ends the wait if the current configuration has another primary.
	follow(current Location)
}

// followPrimary tells the leader of long waits, and of a primary that seems to have stopped, until
// ctx ends. The client's own machine may just be busy, so the exchange continues until the leader
// has decided. The leader also learns of chunks whose first mutation has not reached a slow server.
func (x *IO) followPrimary(ctx context.Context, primary dfs.ServerID, e exchange) {
	var pause time.Duration
	accuseAt, reportAt := time.Now(), time.Now().Add(reportWaitAfter)
	for err := ctx.Err(); err == nil; err = async.Sleep(ctx, dfs.AskAfter) {
		now := time.Now()
		if all := e.waitingSince(now.Add(-dfs.AskAfter)); len(all) > 0 && x.detector.Stopped(primary) && !now.Before(accuseAt) {
			if x.accuse(ctx, all[0].Location(), primary) {
				e.abort()
				return
			}
			pause = min(max(2*pause, time.Second), 8*time.Second)
			accuseAt = time.Now().Add(pause)
		}
		if now.Before(reportAt) {
			continue
		}
		for _, w := range e.waitingSince(now.Add(-reportWaitAfter)) {
			l := w.Location()
			if _, ok := l.primary(); !ok {
				continue
			}
			if current, err := x.src.ReportWait(ctx, l); err == nil {
				w.follow(current)
			}
		}
		reportAt = time.Now().Add(reportWaitAfter)
	}
}

// accuse reports a stopped primary, and whether the chunk is now gone or has another configuration.
func (x *IO) accuse(ctx context.Context, l Location, primary dfs.ServerID) bool {
	next, err := l, x.src.Report(ctx, l, Failure{Server: primary, Reason: "not responding"})
	if err == nil {
		if next, err = x.src.Locate(ctx, l, true); isWriteDenied(err) {
			next, err = x.src.Locate(ctx, l, false)
		}
	}
	return err == nil && next.Version != l.Version || errors.Is(err, dfserr.ErrNotExist)
}

// waitingCall is a unary call. It is an exchange, and its only waiter.
type waitingCall struct {
	asked  Location
	cancel context.CancelFunc
}

func (c *waitingCall) waitingSince(time.Time) []waiter { return []waiter{c} }
func (c *waitingCall) abort()                          { c.cancel() }
func (c *waitingCall) Location() Location              { return c.asked }

func (c *waitingCall) follow(current Location) {
	if primary, ok := current.primary(); ok && primary.Server != c.asked.Replicas[0].Server {
		c.cancel()
	}
}

func (st *stream) waitingSince(since time.Time) []waiter {
	st.mu.Lock()
	defer st.mu.Unlock()
	writers := map[waiter]bool{}
	for _, s := range slices.AppendSeq(slices.Clone(st.queue), maps.Values(st.out)) {
		if !s.p.startedAt.After(since) && s.p.w.ackedAt.Load() <= since.UnixNano() {
			writers[s.p.w] = true
		}
	}
	return slices.Collect(maps.Keys(writers))
}

func (st *stream) abort() {
	st.cancel(dfserr.Errorf(dfserr.ErrUnavailable, "%s has not responded for %v", st.to.addr, dfs.SilentAfter))
}

func (w *Writer) follow(current Location) {
	w.mu.Lock()
	defer w.mu.Unlock()
	if current.Version > w.loc.Version {
		w.leaveFormerPrimaryLocked(current)
	}
}

// allowRedirectLocked gives a mutation time for the new configuration, if the old one has used it
// up. It does so only once. A first attempt counts too if its stream breaks before its own timeout,
// because the slow server may have died.
func (p *Pending) allowRedirectLocked(err error) {
	redirect := errors.Is(err, dfserr.ErrNotPrimary) || errors.Is(err, dfserr.ErrStaleVersion) ||
		isLost(err) && p.attempts == 1 && time.Since(p.startedAt) < slowFactor*p.w.x.cfg.AckTimeout
	if least := p.w.x.cfg.OpTimeout / 2; redirect && !p.extended && time.Until(p.deadline) < least {
		p.deadline, p.extended = time.Now().Add(least), true
	}
}

// leaveFormerPrimaryLocked fails the attempts that are on their way to a server that is no longer
// the primary. One of them may have taken effect, as on a broken stream.
func (w *Writer) leaveFormerPrimaryLocked(current Location) {
	primary, ok := current.primary()
	for _, p := range slices.Clone(w.queue) {
		if ok && p.stream != nil && p.stream.to.server != primary.Server && p.stream.withdraw(p) {
			err := dfserr.Errorf(dfserr.ErrNotPrimary, "chunk %s at %s", w.loc.Chunk, p.stream.to.addr)
			p.allowRedirectLocked(err)
			w.failLocked(p, p.version, err, 0)
		}
	}
}

// withdraw removes a mutation's attempt, and reports whether the stream still had it.
func (st *stream) withdraw(p *Pending) bool {
	st.mu.Lock()
	defer st.mu.Unlock()
	if i := slices.IndexFunc(st.queue, func(s *sending) bool { return s.p == p }); i >= 0 {
		st.queue[i].data.Free()
		st.queue = slices.Delete(st.queue, i, i+1)
		return true
	}
	for tag, s := range st.out {
		if s.p == p {
			delete(st.out, tag)
			st.withdrawn[tag] = s.size
			return true
		}
	}
	return false
}
