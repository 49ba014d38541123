package main

import (
	"math"
	"testing"
)

func TestJudge(t *testing.T) {
	of := func(cpu float64, values ...float64) []sample {
		var all []sample
		for i, v := range values {
			all = append(all, sample{Value: v, CPU: cpu * (1 + 0.01*float64(i%2))})
		}
		return all
	}
	for _, c := range []struct {
		name      string
		lower     bool
		base, now []sample
		want      string
	}{
		{"the same", false, of(10, 100, 101, 102), of(10, 100, 101, 102), "same"},
		{"4 % less", false, of(10, 100, 100, 101), of(10, 96, 96, 97), "same"},
		{"8 % less", false, of(10, 100, 100, 101), of(10, 92, 92, 93), "SLOWER"},
		{"8 % more", false, of(10, 100, 100, 101), of(10, 108, 108, 109), "faster"},
		{"8 % more seconds", true, of(10, 100, 100, 101), of(10, 108, 108, 109), "SLOWER"},
		{"processor time does not matter where time is clear", false, of(10, 100, 100, 101), of(20, 100, 100, 101), "same"},
		{"more than the noise", false, of(10, 90, 100, 110), of(10, 60, 70, 75), "SLOWER"},
		{"noise, and the same work", false, of(10, 80, 100, 120), of(10, 70, 90, 95), "same, by processor time"},
		{"noise that hides more work", false, of(10, 80, 100, 120), of(12, 80, 100, 120), "SLOWER, by processor time"},
		{"noise that hides less work", true, of(10, 80, 100, 120), of(8, 80, 100, 120), "faster, by processor time"},
		{"noise, and nothing else is known", false, of(0, 80, 100, 120), of(0, 80, 90, 120), "too noisy to tell"},
	} {
		if got := judge(row{lower: c.lower}, c.base, c.now); got.String() != c.want {
			t.Errorf("%s: %s, want %s (%+v)", c.name, got, c.want, got)
		}
	}
	noisy := judge(row{}, []sample{{Value: 100, CPU: 10}, {Value: 130, CPU: 15}}, []sample{{Value: 100, CPU: 10}, {Value: 130, CPU: 14}})
	if !noisy.unclear || math.IsNaN(noisy.cpu.spread) {
		t.Errorf("noise in both: %s (%+v)", noisy, noisy)
	}
}

func TestTurns(t *testing.T) {
	var order [8]int
	for n := range order {
		order[n] = sideOfRun(n)
	}
	if want := [8]int{0, 1, 1, 0, 0, 1, 1, 0}; order != want {
		t.Errorf("runs are in the order %v, want %v", order, want)
	}
}
