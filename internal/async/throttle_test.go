package async

import (
	"testing"
	"time"
)

// TestThrottleFinishesInTime simulates scans that take half a microsecond per key.
func TestThrottleFinishesInTime(t *testing.T) {
	const perKey = 500 * time.Nanosecond
	for _, c := range []struct {
		keys  uint64
		share float64 // of a CPU, at most
	}{{100_000, 0.005}, {10_000_000, 0.005}, {700_000_000, 0.15}} {
		p := Throttle{Ratio: 200, Steps: c.keys, Within: 45 * time.Minute}
		var worked, elapsed time.Duration
		for uint64(p.calls) < c.keys {
			p.calls += int(workSlice / perKey)
			worked += workSlice
			elapsed += workSlice
			elapsed += p.pause(workSlice, elapsed)
		}
		if share := float64(worked) / float64(elapsed); elapsed > time.Hour || share > c.share {
			t.Errorf("%d keys took %v and %.3f of a CPU", c.keys, elapsed, share)
		}
	}
}

// TestStallIsNotMultiplied checks the pause after the process has been frozen for a minute.
func TestStallIsNotMultiplied(t *testing.T) {
	p := Throttle{Ratio: 1}
	if pause := p.pause(time.Minute, time.Hour); pause > time.Second {
		t.Errorf("the scan sleeps for %v", pause)
	}
}

// A pass over many records takes minutes without any stall, and must still keep to its share.
func TestRestAfterPass(t *testing.T) {
	for _, c := range []struct {
		records      int64
		worked, want time.Duration
	}{
		{0, time.Millisecond, 10 * time.Millisecond},
		{0, time.Minute, time.Second},
		{10_000, time.Minute, 11 * time.Second},
		{100_000_000, 10 * time.Minute, 100 * time.Minute},
	} {
		if got := Rest(10, c.worked, MaxPass(c.records)); got != c.want {
			t.Errorf("after %v for %d records, the rest is %v, want %v", c.worked, c.records, got, c.want)
		}
	}
}
