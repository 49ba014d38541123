package memnet

import (
	"sync"
	"time"

	"dfs/internal/dfs"
)

// packet is the most bytes that a line carries at a time, so that connections interleave.
const packet = 16 * dfs.KiB

// line models a host's bandwidth in one direction.
type line struct {
	mu      sync.Mutex
	rate    int64     // guarded by mu: bytes per second; 0: no limit
	freeAt  time.Time // guarded by mu: when it finishes transmitting what is queued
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

// bytesIn returns how many bytes the line transmits in d, or 0 if it has no limit.
func (l *line) bytesIn(d time.Duration) int {
	l.mu.Lock()
	defer l.mu.Unlock()
	return int(float64(l.rate) * d.Seconds())
}

// carry queues n bytes that arrive at the given time, and returns when their transmission ends. The
// zero time means now, in both the argument and the result.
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
