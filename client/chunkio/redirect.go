package chunkio

import (
	"context"
	"errors"
	"maps"
	"slices"
	"time"

	"dfs/internal/async"
	"dfs/internal/dfserr"
)

// The leader replaces a primary whose link is slow. That server can refuse a mutation only once it
// has arrived, which may take minutes for a whole window.

// reportWaitAfter is how long a Writer waits for an acknowledgement before it tells the leader, and
// how often it repeats that.
const reportWaitAfter = 5 * time.Second

// followPrimaries reports the waiting Writers until the stream ends. The leader thus learns of
// chunks whose first mutation has not reached the slow server, and the Writers of new primaries.
func (st *stream) followPrimaries() {
	for async.Sleep(st.ctx, reportWaitAfter) == nil {
		for w := range st.waitingSince(time.Now().Add(-reportWaitAfter)) {
			w.reportWait(st.ctx)
		}
	}
}

// waitingSince returns the Writers that have had an attempt on the stream, but no acknowledgement,
// since the given time.
func (st *stream) waitingSince(since time.Time) map[*Writer]bool {
	st.mu.Lock()
	defer st.mu.Unlock()
	writers := map[*Writer]bool{}
	for _, s := range slices.AppendSeq(slices.Clone(st.queue), maps.Values(st.out)) {
		if s.p.startedAt.Before(since) && s.p.w.ackedAt.Load() < since.UnixNano() {
			writers[s.p.w] = true
		}
	}
	return writers
}

func (w *Writer) reportWait(ctx context.Context) {
	l := w.Location()
	if _, ok := l.primary(); !ok {
		return
	}
	next, err := w.x.src.ReportWait(ctx, l)
	w.mu.Lock()
	defer w.mu.Unlock()
	if err == nil && next.Version > w.loc.Version {
		w.leaveFormerPrimaryLocked(next)
	}
}

// hasOtherPrimary reports a wait for the primary of l, and whether the leader has replaced it.
func (x *IO) hasOtherPrimary(ctx context.Context, l Location) bool {
	next, err := x.src.ReportWait(ctx, l)
	primary, ok := next.primary()
	return err == nil && ok && primary.Server != l.Replicas[0].Server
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
