package policy

import (
	"cmp"
	"sync"
	"time"

	"dfs/internal/dfs"
	"dfs/master/internal/replica/coder"
)

const (
	// maxSetbacks bounds the chunks whose conversions are remembered to have failed.
	maxSetbacks = 1 << 18
	// The pause after a failure doubles from firstRetry to lastRetry. It begins with spaceRetry if
	// a server had no space, because that seldom passes soon, and each attempt costs two commits.
	firstRetry = 500 * time.Millisecond
	spaceRetry = 30 * time.Second
	lastRetry  = 30 * time.Minute
)

// setbacks remembers why conversions have failed, so that a pass does not repeat them in vain. It
// is safe for concurrent use.
type setbacks struct {
	mu      sync.Mutex
	byChunk map[dfs.ChunkID]setback // guarded by mu
}

type setback struct {
	attempt
	why   reason
	pause time.Duration
	until time.Time // zero if only a change can end it
}

// attempt is what a failure holds for. The chunk's own version is no part of it, because an attempt
// changes that.
type attempt struct {
	goal      coder.Goal
	coded     bool
	file      dfs.Index // the inode's version
	oldestPin dfs.Index
}

func attemptOn(c *subject, goal coder.Goal) attempt {
	return attempt{goal, c.record.Coded != nil, c.file.Version, cmp.Or(c.record.Pins...)}
}

// of returns why a chunk should not be converted now, or done if nothing speaks against it.
func (s *setbacks) of(c *subject, goal coder.Goal) reason {
	s.mu.Lock()
	defer s.mu.Unlock()
	if b, ok := s.byChunk[c.id]; ok && b.attempt == attemptOn(c, goal) && (b.until.IsZero() || time.Now().Before(b.until)) {
		return b.why
	}
	return done
}

// record notes the outcome of a conversion, which is done for a success.
func (s *setbacks) record(c *subject, goal coder.Goal, why reason) {
	s.mu.Lock()
	defer s.mu.Unlock()
	before, known := s.byChunk[c.id]
	if why == done {
		delete(s.byChunk, c.id)
		return
	}
	b := setback{attempt: attemptOn(c, goal), why: why, pause: firstRetry}
	if why == noSpace {
		b.pause = spaceRetry
	}
	if before.attempt == b.attempt && before.why == why {
		b.pause = min(lastRetry, 2*before.pause)
	}
	if why != sparse && why != layered {
		b.until = time.Now().Add(b.pause)
	}
	if s.byChunk == nil || !known && len(s.byChunk) >= maxSetbacks {
		s.byChunk = map[dfs.ChunkID]setback{}
	}
	s.byChunk[c.id] = b
}
