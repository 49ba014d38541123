package meter

import (
	"sync/atomic"
	"time"
)

// A histogram has eight buckets for each power of ten from 10 µs to 100 s, and one overflow bucket.
// Heartbeats carry these buckets, so the layout cannot change.
const (
	firstBound = 10 * time.Microsecond
	perDecade  = 8
	decades    = 7
	bounded    = decades*perDecade + 1 // buckets that have an upper bound
	buckets    = bounded + 1
)

// steps returns the upper bounds of the buckets within one power of ten, in tenths of that power.
func steps() [perDecade]time.Duration { return [...]time.Duration{10, 15, 20, 25, 30, 40, 50, 75} }

// bound returns a bucket's inclusive upper bound.
func bound(bucket int) time.Duration {
	d := firstBound / 10 * steps()[bucket%perDecade]
	for range bucket / perDecade {
		d *= 10
	}
	return d
}

func bucketOf(d time.Duration) int {
	i, tenth := 0, firstBound/10
	for ; i < bounded-1 && d > 100*tenth; i += perDecade {
		tenth *= 10
	}
	for _, step := range steps() {
		if d <= step*tenth {
			break
		}
		i++
	}
	return min(i, bounded)
}

// Histogram is a latency histogram. The zero value is ready for use. It is safe for concurrent use.
type Histogram struct {
	counts [buckets]atomic.Int64
	sum    atomic.Int64
}

// Observe counts one event. It neither locks nor allocates.
func (h *Histogram) Observe(took time.Duration) {
	h.counts[bucketOf(took)].Add(1)
	h.sum.Add(int64(max(took, 0)))
}

// Times is a snapshot of a Histogram.
type Times struct {
	counts [buckets]int64
	Sum    time.Duration
}

// Times returns a snapshot of the histogram.
func (h *Histogram) Times() Times {
	t := Times{Sum: time.Duration(h.sum.Load())}
	for i := range h.counts {
		t.counts[i] = h.counts[i].Load()
	}
	return t
}

// Count returns the number of events.
func (t *Times) Count() (n int64) {
	for _, c := range t.counts {
		n += c
	}
	return n
}

// UpTo returns cumulative counts, keyed by their upper bound in seconds. The bounds are 1, 2.5 and
// 5 times each power of ten from 100 µs to 10 s, which are few enough to export one series each.
func (t *Times) UpTo() map[float64]uint64 {
	upTo, n := map[float64]uint64{}, int64(0)
	for i := range bounded {
		n += t.counts[i]
		step, b := steps()[i%perDecade], bound(i)
		if (step == 10 || step == 25 || step == 50) && b >= 100*time.Microsecond && b <= 10*time.Second {
			upTo[float64(b)/float64(time.Second)] = uint64(n)
		}
	}
	return upTo
}

// quantile returns the latency within which the given share of events falls. rates has one rate per
// bucket, and total is their sum. It interpolates linearly within a bucket.
func quantile(rates []float64, total, share float64) time.Duration {
	rest, from := total*share, time.Duration(0)
	for i, r := range rates[:min(len(rates), bounded)] {
		to := bound(i)
		if r > 0 && rest <= r {
			return from + time.Duration(float64(to-from)*rest/r)
		}
		rest, from = rest-r, to
	}
	return from
}
