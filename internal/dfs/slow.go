package dfs

import (
	"slices"
	"time"
)

// Failing disks and links often still do all their work, but slowly (docs/design/slow-servers.md).
const (
	// SlowFactor is how many times longer than expected a slow part takes.
	SlowFactor = 5
	// SlowDiskTime is the time for a small synced write from which a disk is degraded, if its load
	// is unknown.
	SlowDiskTime = time.Second
	// SlowLinkBacklog is the number of waiting machines with which a server declines reads while
	// its link is slow. A real count stays far below half of it.
	SlowLinkBacklog = 1000
	// MaxActiveChunks bounds the chunks that one heartbeat lists for a degraded part.
	MaxActiveChunks = 256
)

// MuchSlower reports whether took is SlowFactor times expected. Half of that is enough for a part
// that is slow already, so that one near the limit does not flap.
func MuchSlower(took, expected time.Duration, already bool) bool {
	if already {
		took *= 2
	}
	return took >= SlowFactor*expected
}

// Latest appends a sample to a list, and keeps the last n.
func Latest[T any](n int, list []T, sample T) []T {
	return append(list[max(0, len(list)+1-n):], sample)
}

// UsualTime returns the median of the known latencies, or the lower of the two middle values. In
// both the input and the result, 0 means unknown.
func UsualTime(times []time.Duration) time.Duration {
	times = slices.DeleteFunc(slices.Clone(times), func(t time.Duration) bool { return t <= 0 })
	if len(times) == 0 {
		return 0
	}
	slices.Sort(times)
	return times[(len(times)-1)/2]
}
