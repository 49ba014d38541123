package rpc

import (
	"sync"
	"time"

	"dfs/internal/dfs"
)

// packet is the most that a line carries in one go, in bytes: connections take turns.
const packet = 16 * dfs.KiB

// line carries what one host sends, or what it receives.
type line struct {
	mu      sync.Mutex
	rate    int64     // guarded by mu: bytes per second; 0: no limit
	freeAt  time.Time // guarded by mu: when it has carried all that it was given
	carried int64     // guarded by mu: bytes
}

func (l *line) setRate(bytesPerSecond int64) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.rate = bytesPerSecond
}

func (l *line) bytes() int64 {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.carried
}

// carry returns when n bytes are through that come at an instant; zero means now, also in the
// result.
func (l *line) carry(n int, at time.Time) time.Time {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.carried += int64(n)
	if l.rate == 0 {
		return at
	}
	if now := time.Now(); at.Before(now) {
		at = now
	}
	if l.freeAt.Before(at) {
		l.freeAt = at
	}
	l.freeAt = l.freeAt.Add(time.Duration(n) * time.Second / time.Duration(l.rate))
	return l.freeAt
}
