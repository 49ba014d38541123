package client

import (
	"testing"
	"time"
)

func TestGrowth(t *testing.T) {
	for name, c := range map[string]struct {
		used [][2]int64 // hour, bytes
		free int64
		want Growth // zero: none is known
	}{
		"new":           {},
		"one day":       {used: [][2]int64{{0, 5}}},
		"over midnight": {used: [][2]int64{{23, 5}, {24, 500}}},
		"two days":      {[][2]int64{{0, 100}, {24, 150}}, 500, Growth{50, day, 10 * day}},
		"the last week": {[][2]int64{{0, 0}, {24, 1000}, {48, 1000}, {8 * 24, 1700}}, 10_500, Growth{100, 7 * day, 105 * day}},
		"after a pause": {[][2]int64{{0, 0}, {30 * 24, 300}}, 10, Growth{10, 30 * day, day}},
		"steady":        {[][2]int64{{0, 7}, {24, 7}}, 500, Growth{0, day, 0}},
		"shrinks":       {[][2]int64{{0, 70}, {24, 7}}, 500, Growth{-63, day, 0}},
		"for ages":      {[][2]int64{{0, 0}, {24, 1}}, 1 << 60, Growth{1, day, longest}},
	} {
		r := &ClusterReport{Totals: FSStats{Free: c.free}}
		for _, u := range c.used {
			r.UsedByDay = append(r.UsedByDay, DayUsed{At: time.Unix(u[0]*3600, 0), Used: u[1]})
		}
		if got, ok := r.Growth(); got != c.want || ok != (c.want != Growth{}) {
			t.Errorf("%s: %+v, %v, want %+v", name, got, ok, c.want)
		}
	}
}

func TestTimeToCopy(t *testing.T) {
	for _, load := range []*ClusterLoad{nil, {}} {
		if d, ok := (&ClusterReport{Load: load}).TimeToCopy(1); ok {
			t.Errorf("nothing is copied, and it ends in %v", d)
		}
	}
	if d, ok := (&ClusterReport{Load: &ClusterLoad{Load: Load{Copied: 10}}}).TimeToCopy(600); d != time.Minute || !ok {
		t.Errorf("%v, %v", d, ok)
	}
}
