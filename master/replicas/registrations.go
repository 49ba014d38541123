package replicas

import (
	"context"
	"time"
)

// AwaitRegistrations waits until Totals is complete: every chunkserver in the metadata has
// registered with this leader, or has had reregisterGrace to do so.
func (rs *Replicas) AwaitRegistrations(ctx context.Context) error {
	f := rs.fleet
	for {
		left := time.Until(f.startAt.Add(reregisterGrace))
		if left <= 0 {
			return nil
		}
		f.mu.Lock()
		f.syncLocked(time.Now())
		changed, absent := f.changed, f.census.unregistered
		f.mu.Unlock()
		if absent == 0 {
			return nil
		}
		select {
		case <-changed:
		case <-time.After(left):
		case <-ctx.Done():
			return ctx.Err()
		}
	}
}
