package gateway

import (
	"sync"
	"time"

	"github.com/hashicorp/go-hclog"
)

// warnEvery is the shortest time between two warnings about failed sign-ins.
const warnEvery = time.Minute

// signInFailure is a request whose key or token was wrong. key is empty unless it has the form of
// an id.
type signInFailure struct{ from, key, why string }

// failedSignIns logs warnings about wrong keys and tokens. It limits their rate, so that
// unauthenticated peers cannot flood the log.
type failedSignIns struct {
	log hclog.Logger

	mu         sync.Mutex
	total      int64         // guarded by mu
	unreported int64         // guarded by mu
	last       signInFailure // guarded by mu
	warnedAt   time.Time     // guarded by mu
}

func (f *failedSignIns) failed(last signInFailure) {
	f.mu.Lock()
	f.total++
	f.unreported++
	f.last = last
	f.mu.Unlock()
	f.warn(time.Now())
}

// warn logs the failures since the last warning, unless that was recent.
func (f *failedSignIns) warn(now time.Time) {
	f.mu.Lock()
	count, last := f.unreported, f.last
	due := count > 0 && now.Sub(f.warnedAt) >= warnEvery
	if due {
		f.unreported, f.warnedAt = 0, now
	}
	f.mu.Unlock()
	if due {
		f.log.Warn("authentication failed", "count", count, "last_from", last.from, "last_key", last.key, "last_reason", last.why)
	}
}

func (f *failedSignIns) count() int64 {
	f.mu.Lock()
	defer f.mu.Unlock()
	return f.total
}
