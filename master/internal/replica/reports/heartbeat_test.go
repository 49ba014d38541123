package reports

import (
	"context"
	"errors"
	"testing"
	"time"

	"dfs/internal/bubble"
)

// TestAwaitUnreachable checks that a server that sends heartbeats but cannot be reached is given
// up, unless the failure is brief.
func TestAwaitUnreachable(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		closed, begun := errors.New("closed port"), time.Now()
		// The probes fail for half a minute, and later permanently.
		err := awaitUnreachable(t.Context(), func(context.Context) error {
			if since := time.Since(begun); since < 30*time.Second || since > 10*time.Minute {
				return closed
			}
			return nil
		})
		if took := time.Since(begun); !errors.Is(err, closed) || took < 10*time.Minute || took > 12*time.Minute {
			t.Errorf("%v after %v", err, took)
		}
		ctx, cancel := context.WithTimeout(t.Context(), time.Hour)
		defer cancel()
		if err := awaitUnreachable(ctx, func(context.Context) error { return nil }); err != nil {
			t.Error(err)
		}
	})
}
