package dfs

import (
	"testing"
	"time"
)

func TestUsualTimeSkipsUnknownTimes(t *testing.T) {
	if got := UsualTime([]time.Duration{0, 9, 0, 2, 0}); got != 2 {
		t.Errorf("the usual time is %v", got)
	}
}
