package memnet

import (
	"sync/atomic"
	"time"
)

// line is a host's link in one direction.
type line struct {
	rate    atomic.Int64 // bytes per second; 0: no limit. It changes under fabric.mu.
	carried atomic.Int64 // bytes that their reader has taken

	// The state of fabric.shareLocked, guarded by fabric.mu.
	spare float64 // bytes per second that no flow has yet
	flows int     // flows that have no rate yet
}

// bytesIn returns how many bytes the line transmits in d, or 0 if it has no limit.
func (l *line) bytesIn(d time.Duration) int { return int(float64(l.rate.Load()) * d.Seconds()) }
