package dfs

import (
	"slices"
	"time"
)

// A failing disk often still completes every operation, but takes seconds for each. A disk is slow
// if a small synced write takes at least SlowDiskLeast, and at least SlowDiskFactor times the
// typical latency of the disks. The factor avoids blaming one disk when all are busy.
const (
	SlowDiskLeast  = time.Second
	SlowDiskFactor = 10
)

// SlowDisk reports whether a disk with latency takes is slow, given the typical latency usually.
func SlowDisk(takes, usually time.Duration) bool {
	return takes >= SlowDiskLeast && takes >= SlowDiskFactor*usually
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
