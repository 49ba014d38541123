package transfer

import (
	"testing"
	"time"
)

func TestPrecisionOf(t *testing.T) {
	for _, c := range []struct {
		mtime, ctime int64 // nanoseconds
		want         time.Duration
	}{
		{0, 0, time.Second},
		{120e6, 30e6, 10 * time.Millisecond},
		{123456700, 100, 100 * time.Nanosecond},
		{0, 123456789, time.Nanosecond}, // tar has set a round time on a precise file system
	} {
		if got := precisionOf(time.Unix(7, c.mtime), time.Unix(9, c.ctime)); got != c.want {
			t.Errorf("%d and %d: %v, want %v", c.mtime, c.ctime, got, c.want)
		}
	}
}
