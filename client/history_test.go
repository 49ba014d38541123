package client_test

import (
	"errors"
	"testing"
	"time"

	"dfs/client"
	"dfs/client/internal/fake"
)

// The fake master ignores the flag, like an older leader, which would remove the ordinary schedule
// with the same interval.
func TestHistoryWithOlderMasters(t *testing.T) {
	run(t, func(t *testing.T, _ *fake.Cluster, c *client.Client) {
		if err := c.Admin().ScheduleHistory(t.Context(), "/", time.Hour, 0); !errors.Is(err, client.ErrUnsupported) {
			t.Errorf("got %v", err)
		}
	})
}
