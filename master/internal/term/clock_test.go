package term

import (
	"testing"
	"time"
)

// TestClock sets the host's clock back and forth.
func TestClock(t *testing.T) {
	host := time.Unix(1_000_000, 0)
	c := Clock{host: func() time.Time { return host }, last: host.Add(50 * time.Millisecond)} // the previous leader's last timestamp
	for _, step := range []struct {
		set  time.Duration // of the host's clock
		want time.Duration // advance of the cluster's clock
	}{
		{0, 0},
		{time.Second, 950 * time.Millisecond},
		{-time.Second, 0},
		{-58 * time.Second, 0},
		{time.Minute, time.Second},
		{year, year},
		{-year, -year},
		{time.Second, time.Second},
		{-2 * time.Minute, -2 * time.Minute},
	} {
		host = host.Add(step.set)
		before := c.last
		got := c.Now()
		if passed := got.Sub(before); passed != step.want {
			t.Errorf("the host's clock is set by %v, the cluster's goes on by %v, want %v", step.set, passed, step.want)
		}
	}
}
