package chunkio

import (
	"time"

	"dfs/internal/dfs"
)

// This file remembers which servers are slow (docs/design/read-path.md). Reads of coded chunks take
// no part: leaving a server that is only busy would cost k reads for one.

const (
	// A read is slow if it takes slowRatio times the mean of the chunk's best other server, plus a
	// margin.
	slowRatio  = 3
	slowMargin = time.Millisecond
	// slowAfter is how long a server's mean must be slow, so that one pause moves no reader.
	slowAfter = time.Second
	// A slow server gets a trial read after trialRatio times its last slow read, within these
	// bounds.
	trialRatio            = 30
	trialLeast, trialMost = 5 * time.Second, time.Minute
)

// speed is a server's record for one class of reads.
type speed struct {
	samples   int
	mean      time.Duration
	slowSince time.Time // zero unless the mean is slow
	trialAt   time.Time // zero unless the server counts as slow
}

// add records a read, which is slow if it took longer than limit. A limit of 0 is unknown.
func (p *speed) add(took, limit time.Duration, trial bool) {
	if trial && took <= limit {
		*p = speed{}
	}
	p.samples = min(p.samples+1, 1/latencyGain)
	p.mean += (took - p.mean) / time.Duration(p.samples)
	switch {
	case limit == 0 || p.mean <= limit:
		p.slowSince = time.Time{}
	case p.slowSince.IsZero():
		p.slowSince = time.Now()
	case took > limit && time.Since(p.slowSince) >= slowAfter:
		p.trialAt = time.Now().Add(min(max(trialRatio*took, trialLeast), trialMost))
	}
}

// avoided reports whether the server is slow, and no trial is due.
func (p speed) avoided() bool { return !p.trialAt.IsZero() && time.Now().Before(p.trialAt) }

func (s *server) speedOf(class int) speed {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.speeds[class]
}

// beginTrial reports whether a read is the trial of a slow server. Other reads then stay away.
func (s *server) beginTrial(class int) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	p := &s.speeds[class]
	due := !p.trialAt.IsZero() && !p.avoided()
	if due {
		p.trialAt = time.Now().Add(trialLeast)
	}
	return due
}

// perFrame divides a read's time by the frames that the client had requested from its server, so
// that a scan's own window does not make a server look slow.
func perFrame(took time.Duration, askedBytes int64) time.Duration {
	return took / time.Duration(max(1, askedBytes/dfs.FrameSize))
}

// recordSpeed compares a read from s with the chunk's other servers.
func (x *IO) recordSpeed(l *Location, s *server, class int, took time.Duration, trial bool) {
	if l.Coded() {
		return
	}
	limit := slowMargin
	if took > limit || s.speedOf(class).mean > limit { // otherwise the others cannot matter
		limit = x.slowLimit(l, s, class)
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	s.speeds[class].add(took, limit, trial)
}

// slowLimit returns the time above which a read from s is slow, or 0 if that is unknown.
func (x *IO) slowLimit(l *Location, s *server, class int) (limit time.Duration) {
	for _, r := range l.Replicas {
		if other := x.server(r.Server); other != s && x.healthy(l, r, other) {
			if p := other.speedOf(class); p.samples > 0 && (limit == 0 || slowRatio*p.mean+slowMargin < limit) {
				limit = slowRatio*p.mean + slowMargin
			}
		}
	}
	return limit
}
