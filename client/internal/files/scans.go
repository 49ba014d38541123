package files

import (
	"math"
	"slices"
	"sync"
	"time"

	"dfs/internal/dfs"
)

// This file finds the scans among the reads of a handle, and decides how far their servers should
// read ahead (docs/design/wide-streams.md).

const (
	// scanRead is the shortest read that can belong to a scan.
	scanRead = 64 * dfs.KiB
	// scanSlack is how far the reads of a scan may be out of order, or ahead of their program.
	scanSlack = 12 * dfs.MiB
	// scansKept is how many scans of one handle are followed, for the threads of a program.
	scansKept = 16

	// scanLeast is what a scan must read before it prefetches.
	scanLeast = 16 * dfs.MiB
	// diskWaitLeast is by how much its reads must have waited longer for disks than for all else.
	diskWaitLeast = 100 * time.Millisecond

	// A local read that takes slowLocalRead has waited for a disk that is slower than the network.
	slowLocalRead = 12 * time.Millisecond

	// A scan prefetches scanGain times what it has read in about the last scanMemory, which is two
	// seconds' worth. That takes at most maxAheadRanges prefetches.
	scanGain       = 4
	scanMemory     = 500 * time.Millisecond
	maxAheadRanges = 20

	// splitSize is the part of a file that Spark and Hadoop give to each task by default.
	splitSize = 128 * dfs.MiB
)

// scan is a run of reads that are roughly sequential.
type scan struct {
	start, end int64
	bytes      int64
	recent     float64   // bytes, which fade with the time constant scanMemory
	at         time.Time // of the last read

	diskWait    time.Duration // see diskWaitLeast; it stays once it has reached that
	announcedTo int64
	cachedAt    map[int64]dfs.ServerID // by the offset of each range that is ahead of the scan
}

// scans follows the reads of one handle. The zero value is ready, and it is safe for concurrent
// use.
type scans struct {
	mu  sync.Mutex // guards all, and their fields
	all []*scan    // the latest last
}

// advance records a read in a file whose prefetches have the size unit. It returns the read's scan,
// the server that caches its bytes or 0, and the range to prefetch now.
func (t *scans) advance(off, n, unit int64) (s *scan, cachedAt dfs.ServerID, due dfs.Range) {
	t.mu.Lock()
	defer t.mu.Unlock()
	s = t.findLocked(off)
	s.recent = s.recent*math.Exp(-float64(time.Since(s.at))/float64(scanMemory)) + float64(n)
	s.start, s.end, s.bytes, s.at = min(s.start, off), max(s.end, off+n), s.bytes+n, time.Now()

	from, to := max(s.announcedTo, roundUp(s.end, unit)), roundUp(s.reach(unit), unit)
	if from < to {
		s.announcedTo, due = to, dfs.Range{Off: from, Len: to - from}
	}
	return s, s.cachedAt[off-off%unit], due
}

func roundUp(n, unit int64) int64 { return (n + unit - 1) / unit * unit }

// findLocked returns the scan that a read continues, or else begins.
func (t *scans) findLocked(off int64) *scan {
	var s *scan
	if i := slices.IndexFunc(t.all, func(s *scan) bool { return s.end-scanSlack <= off && off <= s.end+scanSlack }); i >= 0 {
		s = t.all[i]
		t.all = slices.Delete(t.all, i, i+1)
	} else {
		s = &scan{start: off, end: off, at: time.Now()}
		t.all = slices.Delete(t.all, 0, max(0, len(t.all)+1-scansKept))
	}
	t.all = append(t.all, s)
	return s
}

// reach returns the offset up to which the scan should have prefetched, or 0.
func (s *scan) reach(unit int64) int64 {
	span := s.end - s.start
	if s.diskWait < diskWaitLeast || s.bytes < span*3/4 || s.bytes > 2*span {
		return 0 // Disks do not limit it, or it skips or repeats much.
	}
	ahead := min(int64(scanGain*s.recent), maxAheadRanges*unit)
	switch {
	case s.bytes < scanLeast:
		return 0
	case s.start >= scanSlack: // It probably reads only a part of the file.
		return min(s.end+min(ahead, 2*(s.bytes-scanLeast)), s.start+splitFor(span))
	case splitFor(span) == splitSize:
		return min(s.end+ahead, splitSize+scanSlack)
	}
	return s.end + ahead
}

// splitFor returns the shortest usual split for which a task would read n bytes.
func splitFor(n int64) int64 {
	size := int64(splitSize)
	for size+scanSlack < n {
		size *= 2
	}
	return size
}

// finish records how long a read of a scan took, and how much of that it waited for a disk.
func (t *scans) finish(s *scan, took, disk time.Duration) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if s.diskWait < diskWaitLeast {
		s.diskWait = max(0, s.diskWait+disk-(took-disk))
	}
}

// localDiskTime returns how much of a local read's time counts as a wait for its disk.
func localDiskTime(took time.Duration) time.Duration {
	if took < slowLocalRead {
		return 0
	}
	return took
}

// place records the server that caches a range of a scan, and forgets the ranges behind it.
func (t *scans) place(s *scan, off, unit int64, server dfs.ServerID) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if s.cachedAt == nil {
		s.cachedAt = map[int64]dfs.ServerID{}
	}
	s.cachedAt[off] = server
	for old := range s.cachedAt {
		if old+unit < s.end-scanSlack {
			delete(s.cachedAt, old)
		}
	}
}
