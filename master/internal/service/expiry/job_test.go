package expiry

import (
	"testing"
	"time"

	"dfs/internal/bubble"
)

// A stall of a minute during a scan paused all rules for 99 minutes.
func TestStallIsNotMultiplied(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		for read, want := range map[time.Duration]time.Duration{
			10 * time.Millisecond: 990 * time.Millisecond,
			time.Minute:           9900 * time.Millisecond,
		} {
			if got := restFor(time.Now().Add(-read)); got != want {
				t.Errorf("after a page that took %v, the job rests for %v, want %v", read, got, want)
			}
		}
	})
}
