package replicas

import (
	"context"
	"errors"
	"testing"
	"time"

	"dfs/internal/bubble"
)

// TestAwaitUnreachable: a server that is heard and cannot be reached does not count any more, unless it
// was a moment's trouble.
func TestAwaitUnreachable(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		closed, begun := errors.New("closed port"), time.Now()
		// Failures for half a minute, and then for good.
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
