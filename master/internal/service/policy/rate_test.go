package policy

import (
	"testing"
	"time"
)

func TestRateCoversTheLastMinute(t *testing.T) {
	var r rate
	for i := range int64(400) {
		r.add(time.Unix(1000+i/2, 0), 5)
	}
	for at, want := range map[int64]float64{1199: 10, 1229: 5, 1259: 0, 500: 0} {
		if got := r.perSecond(time.Unix(at, 0)); got != want {
			t.Errorf("at %d: got %v, want %v", at, got, want)
		}
	}
}

func TestRateOfWorkThatHasJustBegun(t *testing.T) {
	var r rate
	r.add(time.Unix(100, 0), 999) // earlier work
	for i := range int64(20) {
		r.add(time.Unix(1000+i, 0), 5)
	}
	if got := r.perSecond(time.Unix(1019, 0)); got != 5 {
		t.Errorf("got %v, want 5", got)
	}
}
