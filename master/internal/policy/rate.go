package policy

import (
	"sync"
	"time"
)

// rateSeconds is the time over which a rate is averaged.
const rateSeconds = 60

// rate measures bytes per second. The zero value is ready, and it is safe for concurrent use.
type rate struct {
	mu      sync.Mutex
	seconds [rateSeconds]struct{ unix, bytes int64 } // guarded by mu; a ring
}

func (r *rate) add(now time.Time, bytes int64) {
	r.mu.Lock()
	defer r.mu.Unlock()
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
	return float64(bytes) / rateSeconds
}
