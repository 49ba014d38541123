package boottime

import (
	"testing"
	"testing/synctest"
	"time"
)

// TestSuspendTracker skews the wall clock against the monotonic clock, both by suspends and by
// setting it.
func TestSuspendTracker(t *testing.T) {
	kernel, asked := time.Hour, 0 // suspended before the process started
	m := newSuspendTracker(func() time.Duration { asked++; return kernel })
	var apart, total time.Duration
	for _, step := range []struct {
		what               string
		suspend, set, want time.Duration
		asks               int
	}{
		{"nothing", 0, 0, 0, 0},
		{"the time between two readings", 0, time.Microsecond, 0, 0},
		{"a suspend", time.Minute, 0, time.Minute + time.Microsecond, 1},
		{"a short suspend", time.Second / 2, 0, time.Second / 2, 1},
		{"the wall clock is put back", 0, -time.Hour, 0, 1},
		{"and forward", 0, time.Hour, time.Hour, 1},
		{"and a little more", 0, time.Second / 2, 0, 1},
		{"a suspend, after which the wall clock is put back", time.Minute, -time.Hour, time.Minute, 1},
	} {
		asked = 0
		kernel += step.suspend
		apart += step.suspend + step.set
		total += step.want
		for range 3 {
			if got := m.suspended(apart); got != total {
				t.Errorf("%s: suspended for %v, want %v", step.what, got, total)
			}
		}
		if asked != step.asks {
			t.Errorf("%s: the kernel was asked %d times, want %d", step.what, asked, step.asks)
		}
	}
	kernel = 0 // the kernel's clocks cannot be read
	if got := m.suspended(-time.Hour); got != total {
		t.Errorf("the clock has moved by %v", got-total)
	}
}

// TestClock compares the real clock with time.Now, on a machine that is not suspended meanwhile.
func TestClock(t *testing.T) {
	c := New(nil)
	began, at := time.Now(), c.Now()
	for last := at; time.Since(began) < 10*time.Millisecond; {
		now := c.Now()
		if now.Before(last) {
			t.Fatalf("the clock has gone back by %v", last.Sub(now))
		}
		last = now
	}
	// A preemption can make the clock ask the kernel, whose answer is off by some microseconds.
	if passed, most := c.Since(at), time.Since(began)+minSkew; passed <= 0 || passed > most {
		t.Errorf("%v have passed, want at most %v", passed, most)
	}
	if c.Until(at) > 0 || !(Instant{}).Before(at) {
		t.Error("the past is ahead")
	}
}

// TestVirtualTime: in a bubble only virtual time passes, so that simulations are deterministic.
func TestVirtualTime(t *testing.T) {
	outside := New(nil)
	synctest.Test(t, func(t *testing.T) {
		var suspended time.Duration
		for name, c := range map[string]*Clock{"made outside": outside, "made inside": New(nil), "of a test": New(func() time.Duration { return suspended })} {
			at := c.Now()
			time.Sleep(time.Hour)
			if passed := c.Since(at); passed != time.Hour {
				t.Errorf("%s: %v have passed in an hour", name, passed)
			}
		}
		c := New(func() time.Duration { return suspended })
		at := c.Now()
		suspended = time.Minute
		if passed := c.Since(at); passed != time.Minute {
			t.Errorf("%v have passed in a suspend of a minute", passed)
		}
	})
}
