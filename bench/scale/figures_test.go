package main

import "testing"

func TestRatioLimits(t *testing.T) {
	for _, tc := range []struct {
		name         string
		smallRun     bool
		kind         kind
		small, large float64
		missed       bool
	}{
		{"at the limit", false, timed, 2, 3, false},
		{"above the limit", false, timed, 2, 4, true},
		{"a time in a small run", true, timed, 2, 4, false},
		{"a count in a small run", true, counted, 2, 4, true},
		{"nothing was counted", true, counted, 0, 0, true},
		{"noise made a cost negative", false, timed, -1, 4, true},
	} {
		e := &env{small: tc.smallRun}
		e.ratio(tc.kind, tc.name, tc.small, tc.large, 1.5)
		if missed := len(e.missed) > 0; missed != tc.missed {
			t.Errorf("%s: missed is %v, want %v", tc.name, missed, tc.missed)
		}
	}
}
