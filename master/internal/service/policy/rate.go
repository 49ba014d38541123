package policy

import (
	"sync"
	"time"
)

// A rate is averaged over rateSeconds. Work that has begun since then counts from its first bytes,
// but for at least minRateSeconds.
const rateSeconds, minRateSeconds = 60, 10

// rate measures bytes per second. The zero value is ready, and it is safe for concurrent use.
type rate struct {
	mu      sync.Mutex
	seconds [rateSeconds]struct{ unix, bytes int64 } // guarded by mu; a ring

	first, last int64 // guarded by mu; the Unix times of the bytes since the last long pause
}

func (r *rate) add(now time.Time, bytes int64) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if now.Unix()-r.last >= rateSeconds {
		r.first = now.Unix()
	}
	r.last = now.Unix()
	s := &r.seconds[uint64(now.Unix())%rateSeconds]
	if s.unix != now.Unix() {
		s.unix, s.bytes = now.Unix(), 0
	}
	s.bytes += bytes
}

func (r *rate) perSecond(now time.Time) float64 {
	r.mu.Lock()
	defer r.mu.Unlock()
	var bytes int64
	for _, s := range r.seconds {
		if age := now.Unix() - s.unix; age >= 0 && age < rateSeconds {
			bytes += s.bytes
		}
	}
	return float64(bytes) / float64(min(rateSeconds, max(minRateSeconds, now.Unix()-r.first+1)))
}
