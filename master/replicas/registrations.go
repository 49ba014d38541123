package replicas

import (
	"context"
	"time"

	"dfs/internal/dfs"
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
		changed := f.changed
		f.mu.Unlock()
		var ids []dfs.ServerID
		for _, s := range f.snapshot() {
			ids = append(ids, s.ID)
		}
		if !f.returning(ids, reregisterGrace) {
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
